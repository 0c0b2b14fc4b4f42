package bus_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// trait is something that a mix may have or not. Few of them at once leave fewer
// excuses for an envelope that did not complete, many of them meet each other.
type trait uint64

const (
	withPull trait = 1 << iota
	withTopics
	withLag     // subscribers that lose copies
	withLeavers // and such that come and go
	withClasses
	withOrders
	withDedup
	withShedders
	withJournal
	withLetterBox // stages for dead letters
	withRedrives  // and back from the store
	withFailures
	withPanics
	withDeadlines
	withDelays // publishes for later
	withPushes // handlers that extend slips: rings
	withRekeys
	withInside   // handlers that publish
	withWaits    // handlers that take their time
	withGaps     // stages without handler for a while
	withEviction // DropOldest
	withCredit
	withHaste  // short hop timeouts
	withTuning // of stages
	withLimit  // of handlers over all stages
	withReshard
	withHolds // pauses and suspensions
	withCancels
	withBlocking // Blocking and Spread
	withSmall    // capacities of a few places
	withQuick    // handlers that are measured in nanoseconds
	allTraits    = 1<<iota - 1
)

// mixStage is a stage with what the test has to know of it.
type mixStage struct {
	*bus.Stage

	name    string
	order   bus.Order
	apart   bool // keys mean nothing to it
	sharded bool
	lapses  bool // deliveries may be with two at once
	lone    bool // the handler is absent; the driver's
}

// explicit says that the stage's settings promise an order that retries keep.
func (st *mixStage) explicit() bool { return st.order != bus.Unordered }

// alone says whether envelopes of that key are handled one at a time.
func (st *mixStage) alone(key string) bool {
	return !st.lapses && (st.explicit() || (st.sharded && !st.apart && key != ""))
}

// mix is one random run of everything together.
type mix struct {
	t      *testing.T
	seed   uint64
	traits trait
	bubble bool // time is virtual
	b      *bus.Bus
	rnd    *rand.Rand // the driver's
	books  *books
	log    *ledgerJournal
	stages []*mixStage
	topics []*mixStage
	names  []string // where hops may go
	hands  []*mixHand
	calm   atomic.Bool    // handlers do no more than acknowledge
	out    sync.WaitGroup // publishes on goroutines of their own
	pulls  sync.WaitGroup // consumers
	late   atomic.Int64   // of out: those that have not answered
}

// mixHand is a producer that one goroutine at a time has.
type mixHand struct {
	p    *bus.Producer
	at   *mixStage
	way  string
	busy atomic.Bool
}

func (m *mix) has(w trait) bool { return m.traits&w != 0 }

func (m *mix) pick(list ...int) int { return list[m.rnd.IntN(len(list))] }

func (m *mix) chance(percent int) bool { return m.rnd.IntN(100) < percent }

func (m *mix) fail(text string) {
	m.t.Helper()
	m.t.Fatalf("seed %d, traits %#x:\n%s\n%s", m.seed, uint64(m.traits), text, m.state())
}

// wait takes some time; in real time the processor is given away instead.
func (m *mix) wait(d time.Duration) {
	if m.bubble {
		time.Sleep(d)
		return
	}
	for range d / (50 * time.Microsecond) {
		runtime.Gosched()
	}
}

func (*mix) key(rnd *rand.Rand) string {
	if n := rnd.IntN(6); n > 0 {
		return "k" + strconv.Itoa(n)
	}
	return ""
}

// explains says whether an envelope may end for that reason although neither it
// nor its handlers have given cause.
func (m *mix) explains(why reason.Reason) bool {
	switch why {
	case reason.Attempts, reason.RetryTime:
		return slices.ContainsFunc(m.stages, func(st *mixStage) bool { return st.lapses })
	case reason.Canceled:
		return m.has(withCancels)
	case reason.Evicted:
		return m.has(withEviction)
	case reason.Lag:
		return m.has(withLag)
	case reason.PushedOut, reason.Shed, reason.Doomed, reason.RetryBudget:
		return m.has(withShedders)
	case reason.NoHandler:
		return m.has(withGaps | withLeavers | withLag)
	case reason.HopTimeout:
		return m.has(withHaste)
	case reason.Shutdown:
		return m.books.cutting()
	default:
		return false
	}
}

func (m *mix) policy() bus.FullPolicy {
	all := []bus.FullPolicy{bus.Block, bus.Block, bus.Reject, bus.DropNewest}
	if m.has(withEviction) {
		all = append(all, bus.DropOldest, bus.DropOldest)
	}
	if m.has(withCredit) {
		all = append(all, bus.Credit, bus.Credit, bus.Credit)
	}
	return all[m.rnd.IntN(len(all))]
}

func (m *mix) capacity() int {
	if m.has(withSmall) {
		return m.pick(1, 2, 3, 5, 20)
	}
	return m.pick(10, 60, 200, 0)
}

func (m *mix) hopTimeout() time.Duration {
	if m.has(withHaste) {
		return time.Duration(m.pick(1, 20, 300)) * time.Millisecond
	}
	return 24 * time.Hour
}

// settings draws those of a stage.
func (m *mix) settings() bus.StageConfig {
	c := bus.StageConfig{
		Capacity: m.capacity(), Concurrency: m.pick(0, 0, 1, 2, 5, 12), Batch: m.pick(0, 0, 1, 7, 64), EgressCap: m.pick(0, 0, 1, 30),
		Full: m.policy(), HopTimeout: m.hopTimeout(), ExactTiming: m.chance(20), NoHandler: bus.NoHandler(m.rnd.IntN(3)),
	}
	if m.has(withOrders) {
		c.Order = bus.Order(m.rnd.IntN(3))
	}
	if m.has(withFailures) || m.has(withPanics) || m.has(withPull) {
		c.Retry = retry.Policy{MaxAttempts: m.pick(1, 2, 4), Kind: retry.Kind(m.rnd.IntN(3))}
		if c.Retry.Kind != retry.Immediate {
			c.Retry.Base = time.Duration(m.pick(1, 3, 10)) * time.Millisecond
		}
		if m.chance(20) {
			c.Retry.MaxElapsed = 10 * time.Millisecond
		}
	}
	if m.has(withClasses) && c.Order == bus.Unordered && m.chance(50) {
		c.Classes = []bus.Class{{Name: "high"}, {Name: "low", Strict: m.chance(50)}}
	}
	if m.has(withDedup) && m.chance(50) {
		c.DedupWindow = m.pick(1, 10, 1000)
	}
	if m.has(withShedders) && m.chance(50) {
		c.Shedder = shedder.Default("")
		if m.chance(50) {
			policy := waitsAtMost(m.pick(1, 5, 50))
			if policy.bound == 5 { // publishes fill the stage beyond the bound of hops
				policy.admit = waitsAtMost(50).admit
			}
			c.Shedder, c.ShedInside = shell(m.t, policy), m.chance(30)
		}
	}
	if m.has(withWaits) && m.chance(20) {
		c.HandlerTimeout = 5 * time.Millisecond
	}
	if m.has(withBlocking) && m.b.Shards() > 0 {
		c.Blocking = m.chance(50)
		c.Spread = c.Order == bus.Unordered && m.chance(30)
	}
	if m.chance(15) {
		c.Accepts = bus.TypeOf[*piece]()
	}
	return c
}

// pulls turns c into the settings of a stage for pulling.
func (m *mix) pulling(c *bus.StageConfig) {
	c.Pull, c.Concurrency, c.HandlerTimeout, c.Blocking, c.Spread, c.NoHandler = true, 0, 0, false, false, bus.NoHandlerHold
	c.MaxOutstanding = m.pick(0, 1, 4)
	if m.chance(50) {
		c.Lease = time.Duration(m.pick(1, 5, 100)) * time.Millisecond
	}
}

func (m *mix) known(s *bus.Stage, c *bus.StageConfig) *mixStage {
	return &mixStage{
		Stage: s, name: s.Name(), order: c.Order, sharded: m.b.Shards() > 0,
		apart: c.Spread || c.Pull, lapses: c.Lease > 0 || (c.Pull && m.has(withCancels)),
	}
}

func (m *mix) build() {
	var box string
	if m.has(withLetterBox) {
		box = "box"
	}
	for i := range 2 + m.rnd.IntN(4) {
		m.names = append(m.names, string(rune('a'+i)))
	}
	n := len(m.names)
	if m.has(withTopics) {
		m.names = append(m.names, "t", "u")[:n+1+m.rnd.IntN(2)]
		for _, name := range m.names[n:] {
			m.books.topics[name] = true
		}
	}
	if box != "" {
		m.stage(box, "", m.has(withPull) && m.chance(50))
	}
	for i := range n {
		m.stage(m.names[i], box, m.has(withPull) && m.chance(30))
	}
	for _, name := range m.names[n:] {
		m.topic(name, box)
	}
	for i := range 3 {
		st := m.stages[m.rnd.IntN(len(m.stages))]
		m.hands = append(m.hands, &mixHand{at: st, p: st.Producer(), way: "hand " + strconv.Itoa(i)})
	}
}

func (m *mix) stage(name, box string, pull bool) {
	c := m.settings()
	c.DeadLetterTo = box
	st := &mixStage{}
	if pull {
		m.pulling(&c)
	}
	s := bustest.Stage(m.t, m.b, name, c, nil)
	*st = *m.known(s, &c)
	m.stages = append(m.stages, st)
	m.staff(st, pull)
}

// staff gives a stage its handler or its consumers.
func (m *mix) staff(st *mixStage, pull bool) {
	if !pull {
		require.NoError(m.t, st.Handle(m.handler(st)))
		return
	}
	for i := range 1 + m.rnd.IntN(3) {
		m.pulls.Go(func() { m.consume(st, uint64(i)) })
	}
}

func (m *mix) topic(name, box string) {
	c := bus.StageConfig{
		Delivery: bus.PubSub, Capacity: m.capacity(), Full: m.policy(), HopTimeout: m.hopTimeout(),
		NoHandler: bus.NoHandler(m.rnd.IntN(3)), DeadLetterTo: box, Batch: m.pick(0, 0, 1, 64),
	}
	if m.has(withOrders) && m.seed%(2<<len(m.topics)) == 0 { // no draw, which would change the runs of TestMixAgain
		c.Order = bus.InOrder
	}
	m.books.scatters[name] = c.Order != bus.InOrder && m.b.Shards() > 0
	s := bustest.Stage(m.t, m.b, name, c, nil)
	st := m.known(s, &c)
	m.topics = append(m.topics, st)
	for i := range 1 + m.rnd.IntN(3) {
		m.subscribe(st, "s"+strconv.Itoa(i))
	}
	if m.chance(40) {
		m.join(st)
	}
	m.stages = append(m.stages, st)
}

// join makes an existing stage a subscriber, unless it is one already.
func (m *mix) join(topic *mixStage) {
	st := m.stages[m.rnd.IntN(len(m.stages))]
	err := topic.SubscribeStage(st.Stage, m.lag())
	if !errors.Is(err, bus.ErrConflict) && !errors.Is(err, bus.ErrInvalid) {
		require.NoError(m.t, err)
	}
}

func (m *mix) lag() bus.Lag {
	if m.has(withLag) {
		return bus.Lag(m.rnd.IntN(3))
	}
	return bus.LagWait
}

func (m *mix) subscribe(topic *mixStage, name string) {
	c := m.settings()
	pull := m.has(withPull) && m.chance(30)
	if pull {
		m.pulling(&c)
	}
	st := &mixStage{}
	var h bus.Handler
	if !pull {
		h = m.handler(st)
	}
	st.name, st.order = topic.name+"."+name, c.Order // before its first call
	st.sharded, st.apart, st.lapses = m.b.Shards() > 0, c.Spread || c.Pull, c.Lease > 0 || (c.Pull && m.has(withCancels))
	s, err := topic.Subscribe(name, c, m.lag(), h)
	require.NoError(m.t, err)
	st.Stage = s
	m.stages = append(m.stages, st)
	if pull {
		m.staff(st, true)
	}
}

// finish lets everything come to an end in one of several ways, and checks that
// it does.
func (m *mix) finish() {
	how := m.rnd.IntN(8)
	switch how {
	case 0:
		m.books.cut()
		_ = m.b.Close()
	case 1:
		m.books.cut()
		ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
		_, _ = m.b.Shutdown(ctx)
		cancel()
	default:
		m.restore()
		if how < 5 {
			m.calm.Store(true)
		}
		if m.bubble && how < 7 {
			m.rest()
		}
		m.drain()
	}
	if m.bubble {
		synctest.Sleep(time.Minute)
	}
	m.out.Wait()
	m.pulls.Wait()
	for !m.told() { // a bus that was cut off does not wait for that
		runtime.Gosched()
	}
	m.account()
}

// told says whether all callbacks have returned. A call that is cut off may end later.
func (m *mix) told() bool {
	if !m.bubble && m.books.cutting() && !m.books.answered() {
		return false
	}
	var st bus.Stats
	m.b.ReadStats(&st)
	return st.CallbacksPending == 0 && st.Pending == 0
}

// restore ends all holds and gives each stage its handler back.
func (m *mix) restore() {
	m.b.Resume("")
	for _, st := range m.stages {
		st.Resume("")
		m.rehire(st)
	}
	for _, t := range m.topics {
		if m.has(withLag) || len(t.Subscribers()) == 0 { // those that lag may all be detached
			_, err := t.Subscribe("last", bus.StageConfig{}, bus.LagWait, m.handler(&mixStage{name: t.name + ".last", apart: true}))
			require.NoError(m.t, err)
		}
	}
}

// rest waits until nothing is left, without the help of a shutdown.
func (m *mix) rest() {
	synctest.Sleep(time.Hour)
	before := m.state() // a reading may set going what stands still
	if n := m.late.Load(); n > 0 {
		m.fail(fmt.Sprintf("%d publishers wait although there is room\n%s", n, before))
	}
	if st := m.balanced(); st.Pending != 0 {
		m.fail(fmt.Sprintf("%d are stuck\n%s", st.Pending, before))
	}
	m.b.CallBack()
	time.Sleep(time.Minute)
	if err := m.b.CheckRest(); err != nil {
		m.fail(fmt.Sprintf("not all is back: %v\n%s", err, m.state()))
	}
}

func (m *mix) drain() {
	ctx, before := context.Background(), ""
	if m.bubble {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Hour)
		defer cancel()
		defer time.AfterFunc(time.Hour/2, func() { before = m.state() }).Stop()
	} else { // it may take as long as it likes, but who waits wants to know for what
		defer time.AfterFunc(time.Minute, func() { fmt.Fprintf(os.Stderr, "seed %d is not drained yet\n%s", m.seed, m.state()) }).Stop()
	}
	if r, err := m.b.Shutdown(ctx); err != nil {
		m.fail(fmt.Sprintf("not drained: %v\n%s\nhalf an hour before:\n%s", err, r.String(), before))
	}
}

// balanced checks the account while nothing moves. A reading may set more going: only
// what stays is a fault.
func (m *mix) balanced() (st bus.Stats) {
	var err error
	for range 20 {
		m.b.ReadStats(&st)
		if err = st.Check(); err == nil {
			return st
		}
		if m.bubble {
			synctest.Wait()
		}
	}
	m.fail(err.Error())
	return st
}

func (m *mix) state() (text string) {
	var st bus.Stats
	m.b.ReadStats(&st)
	text = fmt.Sprintf("%d shards, %s\n", m.b.Shards(), st.Account())
	for i := range st.Stages {
		s := &st.Stages[i]
		c := m.b.Stages()[i].Config()
		text += fmt.Sprintf("%s: entered %d, hopped %d, completed %d, lettered %d, depth %d, in flight %d, delayed %d, parked %d, lagging %d, waiters %d\n    %v %v, capacity %d, concurrency %d, batch %d, pull %v, blocking %v, spread %v, classes %d, subscribers %v\n",
			s.Name, s.Entered, s.Hopped, s.Completed, s.DeadLettered, s.Depth, s.InFlight, s.Delayed, s.Parked, s.Lagging, s.Waiters,
			c.Full, c.Order, c.Capacity, c.Concurrency, c.Batch, c.Pull, c.Blocking, c.Spread, len(c.Classes), m.b.Stages()[i].Subscribers())
	}
	return text
}

// account compares the bus's account with the books.
func (m *mix) account() {
	m.balanced()
	st := bustest.RequireBalanced(m.t, m.b)
	m.books.check(m)
	var taken, letters uint64
	var ends [bus.Abandoned + 1]uint64
	for _, it := range m.books.items {
		if it.taken {
			taken++
			ends[it.ends[0].End]++
		}
	}
	for i := range st.Stages {
		letters += st.Stages[i].FromLetters + st.Stages[i].FromRedrive
	}
	require.Equal(m.t, taken+letters, st.Accepted, "accepted")
	if letters == 0 {
		require.Equal(m.t, ends[bus.Completed], st.Completed, "completed")
		require.Equal(m.t, ends[bus.DeadLettered], st.DeadLettered, "dead-lettered")
		require.Equal(m.t, ends[bus.Abandoned], st.Abandoned, "abandoned")
	}
	for i, n := range st.Refused {
		if reason.Reason(i) == reason.Closed && !m.bubble && m.books.cutting() {
			continue // abandoned handlers may still be publishing
		}
		require.EqualValues(m.t, m.books.refused[i], n, "refused for %v", reason.Reason(i))
	}
	require.Zero(m.t, st.Pending)
	if m.log != nil && !m.books.cutting() {
		m.log.check(m)
	}
}

// newMix draws the traits and the bus.
func newMix(t *testing.T, seed uint64, bubble bool, only trait) *mix {
	m := &mix{t: t, seed: seed, bubble: bubble, rnd: rand.New(rand.NewPCG(seed, 7)), books: newBooks()}
	density := m.pick(15, 40, 80)
	for w := trait(1); w < allTraits; w <<= 1 {
		if m.chance(density) {
			m.traits |= w
		}
	}
	m.traits &= only
	c := bus.Config{Shards: m.pick(0, 0, 1, 2, 4, 8)}
	if c.Shards > 0 && seed%8 == 6 { // not drawn, so that the seeds that have shown faults keep their runs
		c.Pin = func(int) error { return nil }
	}
	if m.has(withLimit) {
		c.MaxHandlers = m.pick(1, 2, 5)
	}
	if m.has(withJournal) {
		m.log = &ledgerJournal{books: map[uint64]int{}}
		if bubble && seed%2 == 1 && !m.has(withPull) { // not drawn either; consumers settle with a lock, which stops the time
			m.log.takes = 200 * time.Microsecond
		}
		c.Journal = m.log
	}
	m.b = newBus(t, c)
	return m
}

func (m *mix) run(steps int) {
	defer func() { // also when it has failed: lets everybody go
		_ = m.b.Close()
		if m.bubble {
			time.Sleep(time.Minute)
		}
	}()
	m.build()
	bustest.Start(m.t, m.b)
	m.steps(steps)
	m.finish()
}
