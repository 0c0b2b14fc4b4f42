package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sedabus/seda/cmd/sedactl/internal/reading"
	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// Event is something that the agent did, or that kept it from doing something.
// Of what lasts it tells once, when it begins.
type Event struct {
	At    time.Time `json:"at"`
	Stage string    `json:"stage"`
	From  int       `json:"from,omitempty"` // the concurrency, if it was changed
	To    int       `json:"to,omitempty"`
	Text  string    `json:"text"`
}

// Agent holds the stages of one program to a policy.
type Agent struct {
	Policy *Policy // complete
	Client *client.Client
	Name   string // whose the lease is
	DryRun bool   // decide, and change nothing
	Tell   func(Event)
}

// ErrTwin means that another agent writes under the same name. Which of them is
// right nobody can say, so this one ends.
var ErrTwin = errors.New("another agent uses the same name; give each one its own with --actor")

// Run looks at the stages until ctx ends, which is no error. What it has set
// stays for the rest of the lease, so that an agent that is started anew goes on.
func (a *Agent) Run(ctx context.Context) error {
	var keepers []*keeper
	for _, stage := range slices.Sorted(maps.Keys(a.Policy.Stages)) {
		p := a.Policy.Stages[stage]
		keepers = append(keepers, &keeper{agent: a, stage: stage, core: NewCore(&p)})
	}
	ticker := time.NewTicker(a.Policy.Every.Duration)
	defer ticker.Stop()
	for {
		for _, k := range keepers {
			if err := k.look(ctx); err != nil && ctx.Err() == nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// keeper looks after one stage.
type keeper struct {
	agent   *Agent
	stage   string
	core    *Core
	marks   []mark
	stops   []stop         // of the last minute
	queued  backlogs       // of the last minute
	other   otherWait      // of the last ten minutes
	long    offered.Window // for the load of long calls
	emptyAt time.Time      // of the latest look that found no work waiting, or of the first
	written int            // the concurrency that was written last, or would have been; 0 is none
	renewed time.Time      // when
	late    []int          // what was written without an answer, and may yet be applied
	balked  time.Time      // when a change began that may have waited for a handler in vain
	known   uint64         // the latest entry of the history that was looked at
	behind  bool           // the history was not to be had when it was asked for last
	credits int            // the number of credits that was told of as a bound
	run     string         // of the program that answered last; "" if it does not say
	before  []string       // the latest runs before that
	several bool           // one of them has answered again, which was told

	unread, unwritten trouble
}

// trouble is what was told of and lasts; the zero value is none.
type trouble struct {
	kind   string   // the latest
	causes []string // all since the program has last answered: they may take turns by chance
}

// mark is a reading as it is compared with later ones.
type mark struct {
	load                     offered.Mark
	started, failed, retried uint64
	waited                   float64 // seconds
	pausing                  int     // retries that are not due yet
	refused                  uint64  // of the arrivals
}

// stop is whether a look found the stage stopped by a bound outside of it.
type stop struct {
	at    time.Time
	found bool
}

// below says that a count has gone back. Any one of them may have overtaken that of a program which ran for a short time.
func (m *mark) below(old *mark) bool {
	return m.load.Calls < old.load.Calls || m.load.Arrivals < old.load.Arrivals || m.started < old.started ||
		m.failed < old.failed || m.retried < old.retried
}

// look takes one reading and does what follows from it. Only what cannot be
// mended is an error. A reading that is missing says nothing about the load, so
// the concurrency stays as it is.
func (k *keeper) look(agent context.Context) error {
	ctx, cancel := k.timed(agent)
	defer cancel()
	var answer client.Answer
	d, err := k.agent.Client.Stage(client.Keep(ctx, &answer), k.stage)
	if k.troubled(agent, &k.unread, err) {
		return nil
	}
	k.follow(answer.Start)
	setting, ok := d.Settings["concurrency"]
	if !ok {
		return fmt.Errorf("stage %s has no setting concurrency", k.stage)
	}
	if why := reading.Unsteered(&d.Stage); why != "" {
		return fmt.Errorf("stage %s: take it out of the policy", why)
	}
	// A dry run owns nothing, and so is no twin of an agent with its name.
	mine := !k.agent.DryRun && setting.Owner != nil && setting.Owner.Actor == k.agent.Name && setting.Owner.Kind == "lease"
	if err := k.twin(ctx, &d.Resource, d.Stage.Concurrency, mine); err != nil {
		return err
	}
	r := k.reading(&d.Stage)
	r.ForShards, r.own = forShards(&d.Stage, &setting)
	decision := k.core.Decide(time.Now(), r)
	decision.Concurrency = k.allowed(&setting, r.Concurrency, k.credited(ctx, d, decision.Concurrency))
	if o := setting.Owner; o != nil && k.unwritten.kind == ownedBy(o) {
		return nil // another attempt would look like a fight
	}
	if due := !mine || k.renewalDue(); due || decision.Concurrency != r.Concurrency {
		k.carryOut(agent, d, decision, due)
	}
	return nil
}

// keptRuns is how many earlier runs are known again.
const keptRuns = 64

// follow begins anew if another run of the program has answered: its counts and its history do not continue
// those of the last one. A run that comes back was not restarted, so the address is that of a balancer.
func (k *keeper) follow(run string) {
	if run == k.run {
		return
	}
	if !k.several && run != "" && slices.Contains(k.before, run) {
		k.several = true
		k.tell(0, 0, "the address leads to several replicas, so the load cannot be followed: give each its own address and agent")
	}
	k.before = append(k.before[max(0, len(k.before)-keptRuns+1):], k.run)
	k.run, k.written, k.known = run, 0, 0
	k.forgetReadings()
}

func (k *keeper) forgetReadings() {
	k.marks, k.stops, k.queued, k.other, k.long = nil, nil, nil, otherWait{}, offered.Window{}
}

// renewalDue says that this look is the nearest to the end of a third of the lease. A renewal is made a little after
// its look has begun: waiting for the whole third would leave the shortest lease no look to spare.
func (k *keeper) renewalDue() bool {
	p := k.agent.Policy
	return time.Since(k.renewed) >= p.Lease.Duration/3-p.Every.Duration/2
}

// timed bounds the reads of a look, or its writes, by the time between two looks.
func (k *keeper) timed(agent context.Context) (context.Context, context.CancelFunc) {
	every := k.agent.Policy.Every.Duration
	return context.WithTimeoutCause(agent, every, fmt.Errorf("%w within %v", client.ErrUnreachable, every))
}

// holding is the reason of a write that changes nothing.
const holding = "holds it to a policy"

// carryOut puts a decision into force, and renews the lease. If that is due it does so also when
// the change is refused: else the program's own value would come back while more is needed.
func (k *keeper) carryOut(agent context.Context, of *api.StageDetail, d Decision, due bool) {
	resource, from := of.Resource.Resource, of.Stage.Concurrency
	changes := d.Concurrency != from
	if k.agent.DryRun {
		if changes && d.Concurrency != k.written {
			k.tell(from, d.Concurrency, d.Why+" (dry run: it was not changed)")
		}
		k.written = d.Concurrency
		return
	}
	why := d.Why
	if !changes {
		why = holding
	}
	ctx, cancel := k.timed(agent) // anew: a write takes two round trips, which the reads may not have left
	defer cancel()
	if changes && k.stillBalked(&of.Stage) {
		if due {
			k.hold(ctx, resource, from)
		}
		return
	}
	began := time.Now()
	err := k.write(ctx, resource, d.Concurrency, why)
	if pastShards(&of.Stage, d.Concurrency, err) {
		d.Concurrency = of.Stage.Heat.Shards
		err = k.write(ctx, resource, d.Concurrency, why)
	}
	if k.troubled(agent, &k.unwritten, err) {
		k.written = 0 // whoever has it may change it
		if changes {
			k.unchanged(ctx, of, err, began, due)
		}
		return
	}
	k.written, k.renewed = d.Concurrency, time.Now()
	if changes {
		k.tell(from, d.Concurrency, d.Why)
	}
}

// unchanged follows up a change that was asked for at began, and has failed with err.
func (k *keeper) unchanged(ctx context.Context, of *api.StageDetail, err error, began time.Time, due bool) {
	p, refused := errors.AsType[*api.Problem](err)
	if refused && p.Reason == api.Conflict || unanswered(err) {
		k.balked = began
	}
	if refused && p.Owner == nil && due {
		k.hold(ctx, of.Resource.Resource, of.Stage.Concurrency)
	}
}

// hold renews the lease at the number in force, beside a trouble that was told of.
func (k *keeper) hold(ctx context.Context, resource string, at int) {
	if k.write(ctx, resource, at, holding) == nil {
		k.written, k.renewed = at, time.Now()
	}
}

// stillBalked says that a call is under way which a change of the last minute may have waited for. If the stage has
// state in its shards, another would wait for it too, and stop all of them for much of that time.
func (k *keeper) stillBalked(s *api.Stage) bool {
	oldest, _ := time.ParseDuration(s.OldestCall) // 0 from a program that does not tell
	since := time.Since(k.balked)
	return s.Heat != nil && since < memory && oldest > since
}

// unanswered says that a write may have arrived, and may still be applied.
func unanswered(err error) bool {
	return errors.Is(err, client.ErrUnreachable) && !errors.Is(err, client.ErrNotSent)
}

// pastShards says that a raise may have been refused only because it passes the number of shards: a stage with state
// in them can have no more handlers. Its setting declares no such bound, so the same raise would be refused for ever.
func pastShards(s *api.Stage, to int, err error) bool {
	p, refused := errors.AsType[*api.Problem](err)
	return refused && p.Reason == api.Conflict && s.Heat != nil && s.Concurrency < s.Heat.Shards && s.Heat.Shards < to
}

func (k *keeper) write(ctx context.Context, resource string, to int, why string) error {
	p := k.agent.Policy
	_, err := k.agent.Client.Write(client.OnlyAt(ctx, k.run), resource, 0, &api.Write{
		Actor: k.agent.Name, Reason: why, Lease: p.Lease.String(), OnExpiry: p.OnExpiry,
		Settings: map[string]json.RawMessage{"concurrency": strconv.AppendInt(nil, int64(to), 10)},
	})
	if unanswered(err) && !slices.Contains(k.late, to) {
		k.late = append(k.late, to)
	}
	return err
}

// credited ends a raise at the number of the stage's credits: each call holds one, so that further handlers never run.
// It tells of that bound once.
func (k *keeper) credited(ctx context.Context, d *api.StageDetail, to int) int {
	least := max(d.Stage.Concurrency, int(k.core.policy.Min))
	if d.Stage.Full != "credit" || to <= least && d.Stage.WaitsFor != api.WaitsForCredits {
		return to
	}
	most := d.Stage.Capacity
	if credit, err := k.agent.Client.Settings(ctx, d.Resource.Resource+"/credit"); err == nil { // else the capacity is all that is known
		var window int
		if json.Unmarshal(credit.Settings["window"].Value, &window) == nil && window != 0 {
			most = min(most, window)
		}
	}
	if to > most && most > 0 && most != k.credits {
		k.credits = most
		k.tell(0, 0, fmt.Sprintf("each call holds a credit, so that its capacity or window lets no more than %d run: more handlers would not help", most))
	}
	return min(to, max(least, most))
}

// allowed is within, unless that leads out of the policy or further from it. The decision stands then,
// and the program's refusal is told.
func (k *keeper) allowed(s *api.Setting, from, to int) int {
	p := &k.core.policy
	if n := within(s, from, to); n >= max(1, min(from, int(p.Min))) && n <= max(from, int(p.Max)) {
		return n
	}
	return to
}

// within keeps a decision inside what the program allows.
func within(s *api.Setting, from, to int) int {
	whole := func(v float64) int { return int(min(max(v, 0), math.MaxInt32)) } // a bound may be beyond an int
	if s.MaxStep != nil {
		step := whole(*s.MaxStep)
		to = from + min(max(to-from, -step), step)
	}
	if s.Min != nil {
		to = max(to, whole(math.Ceil(*s.Min)))
	}
	if s.Max != nil {
		to = min(to, whole(*s.Max))
	}
	return to
}

// twin returns an error if the latest to set the concurrency was another agent of
// this name, and not the program itself. What the program does is not in the history, so each entry
// counts once: the program may go back to a number that this agent has written before.
func (k *keeper) twin(ctx context.Context, of *api.Resource, concurrency int, mine bool) error {
	if concurrency == k.written && !k.behind {
		return nil
	}
	latest := ""
	for {
		page, ok := k.history(ctx)
		if k.behind = !ok; k.behind {
			return nil // the next look asks again
		}
		k.known = min(k.known, page.Latest) // the program may have been started anew
		for i := range page.Entries {
			e := &page.Entries[i]
			k.known = e.Seq
			for _, c := range e.Changes {
				if e.Resource == of.Resource && c.Setting == "concurrency" {
					latest = e.Actor + " " + string(c.To)
				}
			}
		}
		if len(page.Entries) < historyPage {
			break
		}
	}
	if latest != k.agent.Name+" "+strconv.Itoa(concurrency) {
		return nil
	}
	if i := slices.Index(k.late, concurrency); i >= 0 { // its own write may have been applied after later ones
		k.late = slices.Delete(k.late, i, i+1)
		return nil
	}
	if mine && k.written != 0 && k.written != concurrency {
		return fmt.Errorf("stage %s: %w", k.stage, ErrTwin)
	}
	return nil
}

const historyPage = 1000

// history reads the entries that are not known yet. Those of another replica are of no use.
func (k *keeper) history(ctx context.Context) (page *api.History, ok bool) {
	var answer client.Answer
	page, err := k.agent.Client.History(client.Keep(ctx, &answer), k.known, historyPage)
	return page, err == nil && answer.Start == k.run
}

func (k *keeper) tell(from, to int, text string) {
	k.agent.Tell(Event{At: time.Now(), Stage: k.stage, From: from, To: to, Text: text})
}

// ownedBy is what troubled remembers of a write that o stood against.
func ownedBy(o *api.Owner) string { return "owned " + o.Kind + " " + o.Actor }

// withFaults is the detail of p, and the fields and bounds that it leaves out.
func withFaults(p *api.Problem) string {
	parts := []string{p.Detail}
	for _, f := range p.Faults {
		if !strings.Contains(p.Detail, f.Bound) {
			parts = append(parts, strings.TrimSpace(strings.TrimPrefix(f.Field, "settings.")+" "+f.Value)+": "+f.Bound)
		}
	}
	return strings.Join(parts, "; ")
}

// onlyReads ends a trouble with reading while one with writing lasts, or the agent stands by.
const onlyReads = "can read again, and will say when it can write"

// figures are what differs between two errors of one cause: a port, or the time at which a certificate was found expired.
var figures = regexp.MustCompile(`\d+`)

// troubled tells of an error when it begins and when it is over, and returns
// whether there is one. told is what was said of it. What fails because the agent
// ends is not told.
func (k *keeper) troubled(agent context.Context, told *trouble, err error) bool {
	switch {
	case agent.Err() != nil:
		return err != nil
	case err == nil && told.kind != "":
		*told = trouble{}
		if k.unwritten.kind != "" {
			k.tell(0, 0, onlyReads)
		} else {
			k.tell(0, 0, "goes on")
		}
		return false
	case err == nil:
		return false
	}
	kind, text := figures.ReplaceAllString(err.Error(), ""), reading.Failure(err)
	p, answered := errors.AsType[*api.Problem](err)
	if answered {
		told.causes = nil
		kind, text = string(p.Reason), withFaults(p) // which changes, such as the time left
		if p.Owner != nil {
			kind = ownedBy(p.Owner)
			text += "; standing by"
		}
		if p.Reason == api.Unauthorized || p.Reason == api.Forbidden {
			text += "; the agent changes nothing until it is let in, and keeps trying"
		}
	}
	if kind != told.kind && !slices.Contains(told.causes, kind) {
		told.causes = append(told.causes, kind)
		k.tell(0, 0, text)
	}
	told.kind = kind
	return true
}

// reading compares the stage with what it was a span ago.
func (k *keeper) reading(s *api.Stage) *Reading {
	now := mark{load: reading.Load(time.Now(), s), started: s.Wait.Count, waited: reading.Seconds(&s.Wait), failed: s.Nacked, retried: s.Retried}
	now.pausing, now.refused = s.Delayed-s.Postponed, now.load.Arrivals-s.Entered-s.Retried
	for len(k.marks) > 1 && now.load.At.Sub(k.marks[1].load.At) >= span {
		k.marks = k.marks[1:]
	}
	if len(k.marks) > 0 && now.below(&k.marks[len(k.marks)-1]) {
		k.forgetReadings() // the program was started anew, and is too old to say so
	}
	k.marks = append(k.marks, now)
	old := &k.marks[0]
	hasMore := now.load.Behind || s.Waiters > 0 || now.refused > old.refused
	r := &Reading{Concurrency: s.Concurrency, Depth: max(0, s.Depth-s.Delayed-s.Parked), HeldUp: k.heldUp(now.load.At, s.WaitsFor, hasMore), Load: offered.Between(old.load, now.load)}
	r.HeldUp = k.queued.besideIdle(now.load.At, s) || r.HeldUp
	r.Stopped = s.WaitsFor == api.WaitsForResume || s.WaitsFor == reading.WaitsForDelays && now.pausing > s.Postponed
	if !now.load.Behind || len(k.marks) == 1 {
		k.emptyAt = now.load.At
	}
	r.Queued = now.load.At.Sub(k.emptyAt)
	r.WaitsElse = k.other.explains(&k.marks[max(0, len(k.marks)-2)], &now, s)
	r.Wait = offered.Mean(now.waited-old.waited, now.started-old.started)
	if n := now.load.Calls - old.load.Calls; n > 0 {
		r.Failing = float64(now.failed-old.failed) / float64(n)
	}
	if k.retriesBlur(r) {
		r.Wait = min(r.Wait, time.Duration(float64(r.Depth)/r.Load.Calls*float64(time.Second)))
	}
	if long := k.long.Since(now.load); long.Service > span { // too few of such calls come within a span
		r.Load = long
	} else {
		r.Lately = k.lately()
	}
	return r
}

// forShards is the number of shards, if the handlers of s run on them; else 0. It is one more if the
// program has given the stage more: only then may its calls run beside the loops, which all stages share.
// own is what the program has given such a stage.
func forShards(s *api.Stage, concurrency *api.Setting) (keeps, own int) {
	if s.Heat == nil || !s.Heat.OnShards {
		return 0, 0
	}
	if json.Unmarshal(concurrency.Baseline, &own) == nil && own > s.Heat.Shards {
		return s.Heat.Shards + 1, own
	}
	return s.Heat.Shards, own
}

// lately is by how much the concurrency was below the present one between the marks, in the mean. A change follows its look.
func (k *keeper) lately() (less float64) {
	first, last := &k.marks[0].load, &k.marks[len(k.marks)-1].load
	for i := 1; i < len(k.marks); i++ {
		m := &k.marks[i].load
		less += float64(last.Workers-m.Workers) * m.At.Sub(k.marks[i-1].load.At).Seconds()
	}
	return max(0, less/max(last.At.Sub(first.At).Seconds(), 1e-9))
}

// oftenEnough is the share of the last minute's looks from which on what they found is no chance.
const oftenEnough = 0.25

// heldUp says that the stage waits for something else than handlers, or that a good part of the last minute's looks found
// it stopped by the next stage or the limit of the bus. Single looks miss these, and what is added then stays, since
// the load goes on asking for it. Keys are not remembered here: a stage that does lack handlers names them now and then.
// Nor is a look at which the stage had no more to do: a single parked hop names the next stage.
func (k *keeper) heldUp(now time.Time, waitsFor string, hasMore bool) bool {
	k.stops = slices.DeleteFunc(k.stops, func(s stop) bool { return now.Sub(s.at) > memory })
	k.stops = append(k.stops, stop{now, hasMore && (waitsFor == api.WaitsForNextStage || waitsFor == api.WaitsForMaxHandlers)})
	found := 0.0
	for _, s := range k.stops {
		if s.found {
			found++
		}
	}
	return waitsFor != "" || found >= oftenEnough*float64(len(k.stops))
}

// retriesBlur says that retries make a good part of the mean wait. Theirs counts from the entry of the first
// attempt, with the calls and pauses since, which no handler shortens: the queue's length says more then.
func (k *keeper) retriesBlur(r *Reading) bool {
	const goodPart = 0.25
	if r.Load.Calls == 0 {
		return false
	}
	pausing := 0
	for i := range k.marks {
		pausing = max(pausing, k.marks[i].pausing)
	}
	// The looks find one pause of each retry, and its wait has all of them. But a lump that they have missed
	// cannot have waited longer, in the mean, than half of the time that the handlers took for all of the work.
	if pausing > 0 && r.Wait.Seconds() > r.Load.Busy*r.Load.Span.Seconds()/float64(2*max(1, r.Concurrency)) {
		return true
	}
	retried := k.marks[len(k.marks)-1].retried - k.marks[0].retried
	failing := float64(retried) * r.Load.Service.Seconds() / r.Load.Span.Seconds()
	return retried > 0 && (float64(pausing)+failing)/r.Load.Calls >= goodPart*r.Wait.Seconds()
}
