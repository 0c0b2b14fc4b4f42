package tune

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune/api"
)

// useful is the share of the workers that should be busy: enough to be worth
// their cost, and little enough that work seldom waits for one.
const useful = 0.8

// fewCalls is up to how many calls a key may be hot by chance.
const fewCalls = 1000

func markOf(s *bus.StageStats) offered.Mark {
	return offered.Mark{
		At: s.At, Arrivals: s.Arrivals(), Calls: s.Delivered,
		Ended: s.Service.Count(), Busy: s.Service.Seconds(), InFlight: s.InFlight, Running: s.InFlightSeconds, Stuck: s.Stuck, Workers: s.Concurrency, Waiting: s.Depth - s.Delayed - s.Parked,
		Delayed: s.Delayed, Canceled: s.Dropped[reason.Canceled], Topic: s.Delivery == bus.PubSub,
	}
}

// look is what advice remembers of a stage: the marks of the load, and beside
// them the waits and refusals of the same moments.
type look struct {
	load  offered.Window
	pasts []past // one for each time that the load keeps
}

type past struct {
	at      time.Time
	wait    bus.Timing
	refused [reason.Count]uint64

	retried, failed, lapsed uint64
}

// since returns the load since the earlier mark, and what has been added to that mark's past.
func (k *look) since(s *bus.StageStats) (l offered.Load, added past) {
	l = k.load.Since(markOf(s))
	k.pasts = slices.DeleteFunc(k.pasts, func(p past) bool { return !k.load.Keeps(p.at) })
	if k.load.Keeps(s.At) && !slices.ContainsFunc(k.pasts, func(p past) bool { return p.at.Equal(s.At) }) {
		k.pasts = append(k.pasts, past{s.At, s.Wait, s.Refused, s.Retried, s.Nacked, s.Lapsed})
	}
	old := &k.pasts[0]
	for i := range k.pasts {
		if s.At.Sub(k.pasts[i].at) == l.Span {
			old = &k.pasts[i]
		}
	}
	rise := func(from, to uint64) uint64 { return to - min(from, to) }
	added = past{old.at, s.Wait.Since(&old.wait), s.Refused, rise(old.retried, s.Retried), rise(old.failed, s.Nacked), rise(old.lapsed, s.Lapsed)}
	for i, n := range old.refused {
		added.refused[i] = rise(n, s.Refused[i])
	}
	return l, added
}

// getAdvice judges the stage by what has happened in the last ten to twenty seconds, or during a long call or two.
func (a *API) getAdvice(c *call) (any, *api.Problem) {
	s, p := a.stage(c)
	if p != nil {
		return nil, p
	}
	var st bus.StageStats
	a.readings.lookAt(s, func(now *bus.StageStats) { st = *now })
	load, lately := a.lookBack(&st)
	out := advise(&st, load)
	out.Why += mostOf(lately.refused[reason.Rate], load.Arrivals*load.Span.Seconds(), "arrivals are above a rate limit, which more handlers do not raise")
	out.Why += inVain(load, &lately) + cmp.Or(a.heldUp(&st), heldBack(load, st.Concurrency))
	if call := a.hangs.journalCall().Round(time.Microsecond); call > 0 && load.Calls > 0 && 2*call >= load.Service {
		out.Journal = call.String()
		out.Why += "; the journal is always busy and takes about " + out.Journal + " a call: the wait for it counts as service"
	}
	addCredits(&out, &st, s.Config().Credit.Window)
	if lately.refused[reason.NoCredit] > 0 || st.Waiters > 0 {
		out.Why += unspent(creditsOf(s))
	}
	out.Why += a.ofShards(&st, out.For80)
	out.WaitP99 = max(lately.wait.Quantile(.99), st.OldestWaiting).String()
	out.Refused = byReason(&lately.refused)
	if last := s.ShedderState().Last; last.Rule != "" {
		out.LastRefused = string(last.Rule)
		out.RefusedLimit, out.RefusedValue = finite(last.Limit), finite(last.Value)
		out.Why += ofShedder(s.Shedder(), &out, lately.refused[reason.Shed] > 0)
	}
	return out, nil
}

// ofShards is what advice says if shards make more handlers useless, or the fewer that the load asks for harmful.
func (a *API) ofShards(s *bus.StageStats, for80 int) (text string) {
	shards := a.bus.Shards()
	homes := min(shards, s.Concurrency)
	if homes > 1 && !s.Pull && s.Delivered >= fewCalls && s.HotKeyShare*float64(homes) >= 1 {
		text = fmt.Sprintf("; one key causes %.0f%% of the work, and more handlers do not speed that up", 100*s.HotKeyShare)
	}
	switch {
	case for80 == 0 || notByConcurrency(s.Delivery, s.Order, s.Pull) != "" || !a.onShards(s):
	case for80 <= shards && shards < s.Concurrency:
		text += fmt.Sprintf("; keep %d handlers: with fewer, all calls would share the shards with other stages", shards+1)
	case for80 < homes:
		text += fmt.Sprintf("; keep %d handlers: fewer would use fewer shards", homes)
	}
	return text
}

// ofShedder is what advice says if the rule that it names for a shedder is not enforced, or does not yield to more handlers.
func ofShedder(s *shedder.Shedder, a *api.Advice, sheds bool) string {
	switch {
	case !s.Sheds():
		return "; its shedder refuses nothing: it only observes, or is off"
	case sheds && a.LastRefused == string(shedder.RuleFixed) && a.RefusedLimit <= float64(a.Concurrency):
		return fmt.Sprintf("; its shedder lets in no more than %.0f at a time, so that more handlers do not help", a.RefusedLimit)
	}
	return ""
}

// inVain is what advice says if the load is of the stage's own making, or comes to nothing: more handlers would only fail faster.
func inVain(l offered.Load, lately *past) string {
	calls := l.Calls * l.Span.Seconds()
	return mostOf(lately.retried, l.Arrivals*l.Span.Seconds(), "arrivals are retries") +
		cmp.Or(mostOf(lately.lapsed, calls, "leases run out before consumers settle them"), mostOf(lately.failed, calls, "calls fail"))
}

// saturated is by which share the load and the busy handlers may differ from the concurrency behind back-pressure.
const saturated = 0.05

// heldBack is what advice says if the handlers do all they can and no more arrives. That is hardly ever chance:
// publishers wait, or an earlier stage does, and what they have is no arrival yet.
func heldBack(l offered.Load, handlers int) string {
	all := func(workers float64) bool { return math.Abs(workers/float64(max(1, handlers))-1) <= saturated }
	if !l.Known || l.Held > 0 || !all(l.Busy) || !all(l.Offered) {
		return ""
	}
	return "; its handlers are always busy, and work that waits or is refused before it is not counted: it may need more than this load asks for"
}

// mostOf tells the share that n has of all, if that is more than half.
func mostOf(n uint64, all float64, what string) string {
	if all <= 0 || 2*float64(n) <= all {
		return ""
	}
	return fmt.Sprintf("; %.0f%% of the %s", 100*min(1, float64(n)/all), what)
}

// notByConcurrency says why the setting concurrency does nothing for a stage, if that is so.
func notByConcurrency(d bus.Delivery, o bus.Order, pull bool) string {
	switch {
	case d == bus.PubSub:
		return "a topic has no handlers: its subscribers have"
	case o == bus.InOrder:
		return "a stage that is in order does one at a time, whatever the concurrency"
	case pull:
		return "a pull stage has no handlers: max_outstanding bounds what its consumers hold"
	}
	return ""
}

// heldUp is what advice says of causes that the load does not show.
func (a *API) heldUp(s *bus.StageStats) (text string) {
	if why := notByConcurrency(s.Delivery, s.Order, s.Pull); why != "" {
		text = "; " + why
	}
	if n := callbacksBehind(a.bus.CallbacksPending()); n > 0 {
		text += fmt.Sprintf("; %d completion callbacks wait for a slow one and hold the handlers up", n)
	}
	if a.journalHangs() {
		text += "; the journal hangs, and more handlers would wait for it too"
	}
	if straggles(s) {
		text += fmt.Sprintf("; a call has run for %s, far longer than others", s.OldestInFlight.Round(time.Second))
	}
	switch a.waitsFor(s) {
	case api.WaitsForSubscribers:
		text += "; it waits for a subscriber that is full"
	case api.WaitsForResume:
		text += "; it is suspended"
	case api.WaitsForNextStage:
		text += "; it waits for room in the next stage, and more handlers here would only park more"
	case api.WaitsForMaxHandlers:
		text += fmt.Sprintf("; it would start more, but max_handlers of the bus is %d", a.bus.Config().MaxHandlers)
	case api.WaitsForConsumers:
		text += "; it waits for consumers to ask, so that a higher bound does not help"
	case api.WaitsForDependency:
		text += "; its handlers are held up by something that they use, so that more of them do not help"
	case waitsForDelays:
		text += "; it waits for retries or later publishes to become due, so that more " + workersOf(s) + " do not help"
	case api.WaitsForKeys:
		text += "; it waits for keys that are being handled or retried, so that more " + workersOf(s) + " do not help"
	}
	return text
}

func workersOf(s *bus.StageStats) string {
	if s.Pull {
		return "consumers"
	}
	return "handlers"
}

// creditBound names the setting that bounds the credits of a stage, if these bound its handlers,
// and how many it lets run: what is in a handler holds its own.
func creditBound(s *bus.StageStats, window int) (setting string, most int) {
	switch {
	case s.Full != bus.Credit || notByConcurrency(s.Delivery, s.Order, s.Pull) != "":
		return "", 0
	case window == s.Capacity:
		return "capacity, like its window,", window
	case window != 0 && window < s.Capacity:
		return "window", max(0, window)
	}
	return "capacity", s.Capacity
}

// addCredits adds that bound to advice. It is put in words where it leaves no credit for a further
// handler, also while the stage has little to do, or none for some that the load asks for.
func addCredits(to *api.Advice, s *bus.StageStats, window int) {
	const bound = "; each call holds a credit, so that its %s lets no more than %d run"
	setting, most := creditBound(s, window)
	to.Credits = most
	switch {
	case setting == "":
	case most <= s.Concurrency:
		to.Why += fmt.Sprintf(bound+" and more handlers do not help", setting, most)
	case most < to.For80:
		to.Why += fmt.Sprintf(bound+": raise that too", setting, most)
	}
}

// unspent is what advice says, while publishes lack credits, if producers keep most of these.
func unspent(c *bus.CreditState) string {
	if c.Free > 0 || c.InHand <= c.Used {
		return ""
	}
	return fmt.Sprintf("; producers hold %d of its %d credits unspent: they should acquire fewer, or return them", c.InHand, c.Window)
}

// waitsForDelays is the value of [api.Stage].WaitsFor for which package api has no constant.
const waitsForDelays = "delays"

// noChance is a wait beside a free handler that the scheduler does not explain.
const noChance = 10 * time.Millisecond

// waitsFor says what holds the work of a stage up, if that is known and no want of handlers.
func (a *API) waitsFor(s *bus.StageStats) string {
	topic := s.Delivery == bus.PubSub
	switch {
	case s.Suspended:
		return api.WaitsForResume
	case s.Holding > 0:
		return api.WaitsForSubscribers
	case a.congested(s.Name):
		return api.WaitsForDependency
	case a.lacksCredits(s):
		return api.WaitsForCredits
	case !topic && s.InFlight >= s.Concurrency:
		return ""
	case s.Parked > 0:
		return api.WaitsForNextStage
	case s.Capped:
		return api.WaitsForMaxHandlers
	case a.delayed(s):
		return waitsForDelays
	case topic || s.OldestWaiting < noChance:
		return ""
	case lacksKeys(s, a.bus.Shards()):
		return api.WaitsForKeys
	case s.Pull:
		return api.WaitsForConsumers
	}
	return ""
}

// delayed says that all that waits in the stage is not due and has most of its room, or stands behind a retry.
func (a *API) delayed(s *bus.StageStats) bool {
	switch {
	case s.Order == bus.InOrder && s.Delayed > s.Postponed:
		return true
	case s.Delayed == 0 || s.Depth > s.Delayed:
		return false
	case 2*s.Delayed > s.Capacity:
		return true
	}
	at, ok := a.bus.Lookup(s.Name)
	if !ok || s.Full != bus.Credit {
		return false
	}
	if window := at.Config().Credit.Window; window != 0 {
		return 2*s.Delayed > window
	}
	retries := s.Delayed - s.Postponed // an adaptive window has room for later publishes on top
	return retries > 0 && 2*retries > creditsOf(at).Window-s.Postponed
}

// congested says that the shedder of that stage keeps handlers idle, since more at work were late.
func (a *API) congested(stage string) bool {
	s, ok := a.bus.Lookup(stage)
	return ok && s.ShedderState().Window > 0 && s.Shedder().Sheds()
}

// lacksCredits says that all credits of the stage are in its handlers.
func (a *API) lacksCredits(s *bus.StageStats) bool {
	at, ok := a.bus.Lookup(s.Name)
	if !ok || s.Full != bus.Credit {
		return false
	}
	setting, most := creditBound(s, at.Config().Credit.Window)
	return setting != "" && most <= s.Concurrency && s.InFlight >= max(1, most)
}

// lacksKeys says of work that waits beside a free handler that its keys are taken. With no more
// handlers than shards it may wait for its shard instead, beside which further ones would run.
// An executor that is between two calls is not in flight, and not free either; one that was started in vain is.
// A consumer is free if it waits for work. What is behind keys alone does not tell: one batch may hold them all.
// Nor does a poll in vain, with which a batch ends. So for those that poll it takes a delivery that hangs, and little else to do.
func lacksKeys(s *bus.StageStats, shards int) bool {
	if s.Pull {
		due := s.Depth - s.Delayed - s.Parked
		return s.Receivers > 0 && 2*s.BehindKeys > due || straggles(s) && 10*s.BehindKeys > 9*due
	}
	taken := s.InFlight > 0 || s.Executors > s.Spare || s.Delayed > s.Postponed // else it has no handler, or no room in a next stage
	return (s.Order == bus.ByKey || s.HotKeyShare > 0) && taken && s.Concurrency > max(shards, s.Executors-s.Spare)
}

func (a *API) lookBack(st *bus.StageStats) (offered.Load, past) {
	a.marks.Lock()
	defer a.marks.Unlock()
	k := a.marks.of[st.Name]
	if k == nil {
		k = &look{}
		a.marks.of[st.Name] = k
		if then := a.marks.all; !then.IsZero() { // it was not there then, so that it had done nothing
			k.since(&bus.StageStats{At: then})
		}
	}
	return k.since(st)
}

// markedAll notes that every stage which was there at that time has its marks.
func (a *API) markedAll(at time.Time) {
	a.marks.Lock()
	defer a.marks.Unlock()
	a.marks.all = at
}

// advise says what the load l means for the stage that s is a reading of.
func advise(s *bus.StageStats, l offered.Load) api.Advice {
	out := api.Advice{
		Stage: s.Name, Concurrency: s.Concurrency, Service: l.Service.String(), Load: finite(l.Offered),
		Offered: finite(l.Arrivals), Drain: finite(l.Calls), Utilisation: finite(min(1, l.Busy/float64(max(1, s.Concurrency)))),
	}
	if !l.Known {
		out.Why = whyUnknown(s, l)
		return out
	}
	out.For80 = l.Workers(useful)
	out.Why = "rates and times of the last " + l.Span.Round(time.Second/10).String()
	if l.Held > 0 {
		out.Why += fmt.Sprintf(", and handlers that hang: %.0f", l.Held)
	}
	return out
}

// whyUnknown is for a stage in which no call has ended yet. To ask again helps only if one may end soon.
func whyUnknown(s *bus.StageStats, l offered.Load) string {
	never := s.Delivered == 0 && s.InFlight == 0
	switch {
	case s.OldestInFlight >= offered.Least:
		return fmt.Sprintf("no handler call has ended since the start, and one has run for %s", s.OldestInFlight.Round(time.Second))
	case never && s.OldestWaiting >= offered.Least && (s.Pull || s.Suspended || s.Delivery == bus.PubSub):
		return "work waits, and none was ever started"
	case never && s.OldestWaiting >= offered.Least:
		return "work waits, and none was ever started: has it a handler?"
	case s.Entered == 0 && l.Arrivals > 0:
		return "all work has been refused since the start"
	}
	return "no handler call has ended since the start: ask again in a few seconds"
}
