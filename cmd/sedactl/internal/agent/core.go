package agent

import (
	"math"
	"slices"
	"time"

	"github.com/sedabus/seda/internal/offered"
)

// Reading is what the core sees of a stage.
type Reading struct {
	Concurrency int           // in force
	Load        offered.Load  // of the last span
	Lately      float64       // by how much the concurrency was lower in that time, in the mean
	Wait        time.Duration // mean, of what was started in that time
	Depth       int           // waits for a handler now
	Queued      time.Duration // for so long each look has found work waiting
	WaitsElse   bool          // work waits mostly for its keys, or for the limit of the bus
	HeldUp      bool          // it waits for something else, with handlers free, or has often done so of late
	Failing     float64       // share of the calls of that time that failed, 0 to 1
	Stopped     bool          // it is suspended, or retries that are not due have taken its room
	ForShards   int           // handlers that it keeps at any load, since it runs on the shards; else 0
	own         int           // the program's concurrency for such a stage
}

// Decision is what the core makes of a reading.
type Decision struct {
	Concurrency int
	Why         string
}

// What the laws rest on.
const (
	span      = 10 * time.Second // that readings look back
	catchUp   = 10 * time.Second // in which a backlog is to be gone
	memory    = time.Minute      // of the means of wait and load
	saturated = 0.9              // share of busy handlers from which on more may be needed
	ample     = 0.5              // share of the wanted wait below which fewer handlers may do
	fewer     = 0.8              // of the handlers are tried then
	worthIt   = 0.25             // share of what more handlers should get done that they must
	unjudged  = 4                // times as many handlers as there were, until it is known that they help
	surely    = 4.0              // times what chance does, as a sign of something else
	mostFails = 0.5              // share of failed calls from which on more handlers do not help
	keptFor   = 10               // stabilisation windows for which a lesson holds
	alike     = 0.7              // share of the load from which on a lesson holds that was learnt at it
	mostKept  = 24 * time.Hour
	leastStep = 4 // handlers that may come at once, however few there are
)

// Core decides on the concurrency of one stage. It has no clock and no
// goroutine: the same readings at the same times make the same decisions.
type Core struct {
	policy Stage
	past   []wish
	raised *raise  // not judged yet
	most   ceiling // more than this got no more done
	least  floor   // fewer than this made work wait too long
	// Means that forget, of the wait in seconds and of the offered load.
	wait, load float64
	meanAt     time.Time
}

// wish is how many handlers a reading asks for, in parts of one: between least
// and most nobody can tell, for chance and the policy's tolerance.
type wish struct {
	at                time.Time
	least, want, most float64
	backlog           bool // work waited while more handlers were busy than should be
}

// certain is a wish that chance has no part in.
func certain(want float64) wish { return wish{least: want, want: want, most: want} }

type raise struct {
	at    time.Time
	from  int
	done  float64 // calls that ended, a second
	best  float64 // the most of them in a reading since
	again bool    // it is being judged for the second time
	retry bool    // it began as soon as a futile one was undone

	service time.Duration // of the calls before it
	stalled bool          // a reading since had no call: the mean of those that end next has the stall in it
}

type ceiling struct {
	bound   int
	service time.Duration // below it, what the handlers call has recovered
	until   time.Time
	fresh   time.Time // a raise before this may be due to the way back alone
	owed    bool      // the way back to bound is not gone yet
	aboveAt time.Time // when more than bound were at work last
	loss    float64   // calls a second: so few with bound handlers show that the others did help; 0 once that was looked at
}

func (c *ceiling) holds(now time.Time, r *Reading) bool {
	return now.Before(c.until) && r.Load.Service >= c.service
}

// verify drops the lesson if fewer handlers get less done after all: calls that get slower during a raise look just like
// a bottleneck. It looks once, since chance would win in the end, and believes no reading that has no room for a call.
func (c *ceiling) verify(now time.Time, r *Reading) {
	bound := float64(c.bound)
	if r.Load.Busy > bound/saturated {
		c.aboveAt = now
	}
	if c.loss == 0 || r.Load.Service > span || now.Sub(c.aboveAt) <= r.Load.Span+r.Load.Service {
		return
	}
	if r.Concurrency == c.bound && r.Load.Busy >= saturated*bound && max(r.done(), r.Load.Calls) <= c.loss {
		c.until = now
	}
	c.loss = 0
}

type floor struct {
	bound int
	load  float64 // below it, fewer may do
	until time.Time
	kept  time.Duration // doubles when the lesson has to be learnt again
	again bool          // it was learnt while it still held, which doubles it only once
}

func (f *floor) holds(now time.Time, load float64) bool { return now.Before(f.until) && load >= f.load }

// NewCore returns the core for a policy that was checked.
func NewCore(p *Stage) *Core { return &Core{policy: *p} }

// Decide takes a reading in. now must not go back.
func (c *Core) Decide(now time.Time, r *Reading) Decision {
	p := &c.policy
	c.begin(now, r)
	if bounded := min(max(r.Concurrency, int(p.Min)), int(p.Max)); bounded != r.Concurrency {
		return Decision{bounded, "the policy's bounds"}
	}
	if !r.Load.Known {
		return Decision{r.Concurrency, "no call has ended yet"}
	}
	if c.futile(now, r) || c.goesBack(now, r) {
		c.most.aboveAt = now
		return Decision{c.stepDown(r, c.most.bound), "more handlers got no more done: what they wait for is the bottleneck"}
	}
	c.most.verify(now, r)
	w := c.wish(now, r)
	w.at, w.backlog = now, c.backlog(r)
	w.most = max(w.most, c.beforeOutage(now, r))
	c.past = append(c.past, w)
	w = c.stable(now, float64(r.Concurrency))
	if to := c.backToShards(now, r); to > r.Concurrency {
		return Decision{to, "the shards need as many at any load"}
	}
	// To leave shards saves nothing. The stages would crowd on some of them, and each would still look half idle.
	switch most := max(int(math.Ceil(w.most)), r.ForShards); {
	case w.least > float64(r.Concurrency):
		if target := p.Wait.Seconds(); c.wait >= target {
			c.wait = ample * target // what is started next has waited for the old handlers
		}
		return c.up(now, r, int(math.Ceil(min(w.want, float64(p.Max)))))
	case most < r.Concurrency:
		return Decision{c.stepDown(r, max(most, (r.Concurrency+1)/2, int(p.Min))), "fewer would do for " + p.DownAfter.String()}
	}
	return Decision{r.Concurrency, "as it should be"}
}

// backToShards is how many handlers a stage gets back if the shards have become more, up to the program's own number.
// No load would ask for them: the stages look half idle while they crowd on some of the shards.
func (c *Core) backToShards(now time.Time, r *Reading) int {
	to := min(r.ForShards, r.own, int(c.policy.Max))
	if c.policy.Step > 0 {
		to = min(to, r.Concurrency+int(c.policy.Step))
	}
	if c.most.holds(now, r) {
		to = min(to, c.most.bound)
	}
	return to
}

// begin lets what is in force at the first reading of a program count as wished for until now.
// What the program before it has needed, this one may get at once.
func (c *Core) begin(now time.Time, r *Reading) {
	switch have := float64(r.Concurrency); {
	case len(c.past) == 0:
		c.past = append(c.past, wish{at: now, least: have, want: have, most: have})
	case r.Load.Span == 0:
		c.past = append(c.past, wish{at: now, least: math.Inf(1), want: math.Inf(1), most: have})
	}
}

// beforeOutage is how many handlers were justified before calls began to fail or the stage stopped; 0 without such an outage.
// Calls that fail at once or are not made need next to none, which says nothing of what the work needs when that ends.
// Each reading hands the number on to the next. The first looks back by a span, since those within it saw the outage begin.
func (c *Core) beforeOutage(now time.Time, r *Reading) (most float64) {
	if r.Failing <= mostFails && !r.Stopped {
		return 0
	}
	for _, w := range slices.Backward(c.past) {
		if most = max(most, w.most); now.Sub(w.at) >= span {
			break
		}
	}
	return most
}

// backlog says that a reading does not speak against more handlers, however few have arrived in it by chance.
func (c *Core) backlog(r *Reading) bool {
	share := max(c.policy.OfferedLoad, c.policy.Utilisation)
	return share > 0 && r.Depth > 0 && r.Load.Busy >= max(saturated, share)*r.had()
}

// stepDown goes down as far as the step allows.
func (c *Core) stepDown(r *Reading, to int) int {
	if c.policy.Step > 0 {
		return max(to, r.Concurrency-int(c.policy.Step))
	}
	return to
}

// goesBack says whether handlers that did not help are still there: a step, or a
// refusal of the program, has kept them.
func (c *Core) goesBack(now time.Time, r *Reading) bool {
	c.most.owed = c.most.owed && r.Concurrency > c.most.bound && c.most.holds(now, r)
	return c.most.owed
}

// wish is what a reading asks for.
func (c *Core) wish(now time.Time, r *Reading) wish {
	p, have := &c.policy, float64(r.Concurrency)
	switch {
	case p.OfferedLoad > 0:
		w := c.measured(r, r.Load.Offered/p.OfferedLoad)
		w.least = max(w.least, r.Load.Offered/(1+2*r.chance())) // the tolerance ends where an overload begins
		if r.swamped() {
			w.least = w.want
		}
		return w
	case p.Utilisation > 0 && r.Load.Busy >= saturated*have:
		// How many would be busy if there were more, busy ones cannot tell. What
		// arrives and waits bounds it: a backlog keeps any number busy.
		if need := r.needed(0) / p.Utilisation; need > have {
			return certain(min(max(have/p.Utilisation, have+1), need))
		}
		return certain(have)
	case p.Utilisation > 0:
		return c.measured(r, r.Load.Busy/p.Utilisation)
	}
	return c.wishForWait(now, r)
}

// measured is a wish that rests on rates of few or many calls.
func (c *Core) measured(r *Reading, want float64) wish {
	chance, held := r.chance(), min(r.Load.Held, want) // who hangs does not do so by chance
	rest := want - held
	// One reading is enough to go up, and one of many is always high: so twice.
	return wish{least: held + rest/(1+c.policy.Tolerance+2*chance), want: want, most: held + rest*(1+c.policy.Tolerance+chance)}
}

// chance is the share by which rates of so few calls are off by chance alone.
func (r *Reading) chance() float64 {
	return 1 / math.Sqrt(max(1, r.Load.Calls*r.Load.Span.Seconds()))
}

// done is how many calls ended a second.
func (r *Reading) done() float64 {
	return (r.Load.Busy - r.hung()) / max(r.Load.Service.Seconds(), 1e-9)
}

// unended is how many handlers were busy with more than the calls that have ended explain.
func (r *Reading) unended() float64 {
	return max(0, r.Load.Busy-r.Load.Calls*r.Load.Service.Seconds())
}

// hung leaves out calls that are over their time and return all the same: these are in the mean of the service.
func (r *Reading) hung() float64 { return min(r.Load.Held, r.unended()) }

// working is had without the handlers that hang, if chance does not explain as many.
func (r *Reading) working() float64 {
	if left := max(0, r.had()-r.hung()); r.hung() > surely*r.chance()*left {
		return left
	}
	return r.had()
}

// had is the concurrency that the load was measured with.
func (r *Reading) had() float64 { return float64(r.Concurrency) - r.Lately }

// swamped says that a queue has stood for longer than chance explains, and is filled as fast as busy handlers empty it.
// Where senders wait for room nothing else shows an overload: no more arrives than gets done.
func (r *Reading) swamped() bool {
	const calls = 10
	return min(r.Load.Busy, r.Load.Offered) >= saturated*r.had() && r.Queued >= memory && r.Queued/calls >= r.Load.Service
}

// serviceWith is how long a call would take with so few handlers, if they got as much done. Those that hang do not share that.
func (r *Reading) serviceWith(fewer int) time.Duration {
	hung := min(r.unended(), float64(fewer-1))
	return time.Duration(float64(r.Load.Service) * (float64(fewer) - hung) / (r.had() - hung))
}

// needed is how many handlers serve what arrives, and catch up with what is
// waiting beyond the wait.
func (r *Reading) needed(wait time.Duration) float64 {
	tooMany := max(0, float64(r.Depth)-r.Load.Arrivals*wait.Seconds())
	return r.Load.Offered + tooMany*min(1, r.Load.Service.Seconds()/catchUp.Seconds()) // none needs more than one
}

// wishForWait feels its way, as no formula knows the wait beforehand.
func (c *Core) wishForWait(now time.Time, r *Reading) wish {
	target, have := c.policy.Wait.Seconds(), float64(r.Concurrency)
	c.forget(now, r)
	w := c.measured(r, r.needed(c.policy.Wait.Duration))
	switch {
	case c.wait > target && r.WaitsElse: // too long with any number
		c.wait = target
		w.most = max(w.most, have)
	case c.wait > target:
		c.learn(now, r)
		c.wait = target // the next reading says whether it lasts
		return certain(max(w.want, have+1, have*(1+c.policy.Tolerance)))
	case c.wait > ample*target:
		w.most = max(w.most, have)
	case c.least.holds(now, c.load):
		w.most = max(w.want, fewer*have, float64(c.least.bound))
	default:
		w.most = max(w.want, fewer*have)
	}
	return w
}

// forget takes a reading into the means.
func (c *Core) forget(now time.Time, r *Reading) {
	if c.meanAt.IsZero() {
		c.load = r.Load.Offered
	}
	part := 1 - math.Exp(-now.Sub(c.meanAt).Seconds()/memory.Seconds())
	c.wait += part * (r.Wait.Seconds() - c.wait)
	c.load += part * (r.Load.Offered - c.load)
	c.meanAt = now
}

// learn keeps in mind that the present handlers are too few for this load.
func (c *Core) learn(now time.Time, r *Reading) {
	f := floor{bound: r.Concurrency + 1, load: alike * c.load, kept: keptFor * c.policy.DownAfter.Duration}
	if c.load >= c.least.load && alike*c.load <= c.least.load/alike { // it was known
		f.again = now.Before(c.least.until)
		longer := 2 * c.least.kept
		if f.again && c.least.again { // each look at one backlog comes here
			longer = c.least.kept
		}
		f.kept = min(max(f.kept, longer), mostKept)
	}
	f.until = now.Add(f.kept)
	c.least = f
}

// stable forgets old wishes, and returns the least of all within UpAfter and the
// most of all within DownAfter: more must be needed, or fewer do, all the time.
// A lull in the arrivals that a backlog has outlasted does not end that need.
func (c *Core) stable(now time.Time, have float64) wish {
	out := certain(math.Inf(1))
	out.most = 0
	kept := c.past[:0]
	for _, w := range c.past {
		age := now.Sub(w.at)
		if lull := w.backlog && age > 0 && w.least <= have; age <= c.policy.UpAfter.Duration && !lull {
			out.least, out.want = min(out.least, w.least), min(out.want, w.want)
		}
		if age <= c.policy.DownAfter.Duration {
			out.most = max(out.most, w.most)
		}
		if age <= max(c.policy.DownAfter.Duration, c.policy.UpAfter.Duration) {
			kept = append(kept, w)
		}
	}
	c.past = kept
	return out
}

// up goes up as far as steps and lessons allow.
func (c *Core) up(now time.Time, r *Reading, to int) Decision {
	to = min(to, max(2*r.Concurrency, r.Concurrency+leastStep), int(c.policy.Max))
	if c.policy.Step > 0 {
		to = min(to, r.Concurrency+int(c.policy.Step))
	}
	if r.Failing > mostFails {
		return Decision{r.Concurrency, "most calls fail: more handlers would not help"}
	}
	if r.HeldUp && r.Load.Busy < saturated*float64(r.Concurrency) {
		return Decision{r.Concurrency, "handlers are free, and work waits for something else"}
	}
	if c.most.holds(now, r) {
		to = min(to, c.most.bound)
	}
	if c.raised != nil {
		to = min(to, unjudged*c.raised.from)
	}
	if to <= r.Concurrency {
		return Decision{r.Concurrency, "more are wanted, and not allowed, not known to help, or known not to"}
	}
	if c.raised == nil || c.raised.from == r.Concurrency { // one that could not be made has not begun
		share := min(1, float64(r.Concurrency)/max(r.Load.Busy, 1)) // more were at work if somebody has just taken some away
		c.raised = &raise{
			at: now, from: r.Concurrency, done: share * r.done(), retry: now.Before(c.most.fresh), service: r.Load.Service,
		}
	}
	return Decision{to, "more are needed"}
}

// futile judges the latest raises once a reading lies behind them all: handlers
// that are all busy and get no more done have to wait for something else, and
// more of them make it worse.
func (c *Core) futile(now time.Time, r *Reading) bool {
	if c.raised == nil {
		return false
	}
	c.raised.best = max(c.raised.best, r.done())
	c.raised.stalled = c.raised.stalled || r.Load.Calls == 0
	if now.Sub(c.raised.at) <= span+span/2 {
		return false
	}
	was, have := *c.raised, r.had()
	hoped := was.counted(r)/float64(was.from) - 1
	short := r.Load.Busy >= saturated*have && (r.needed(0) > have || r.swamped()) // else all that came was done
	open := r.Concurrency < unjudged*was.from || now.Sub(was.at) < c.policy.DownAfter.Duration
	if short && hoped < surely*r.chance() && open {
		return false // too few more to tell from chance; perhaps others follow, however slowly
	}
	c.raised = nil
	enough := was.done * (1 + worthIt*hoped)
	if !short || hoped < surely*r.chance() || was.helped(r, enough) {
		return false
	}
	if was.best >= enough && !was.again { // the figures disagree: this reading may be too early, or include a stall
		was.at, was.best, was.again = now, 0, true
		c.raised = &was
		return false
	}
	c.most = ceiling{
		bound: was.from, service: was.recovered(r), until: now.Add(keptFor * c.policy.DownAfter.Duration),
		owed: true, loss: r.done() / (1 + hoped/2), fresh: now.Add(2*(span+r.Load.Service) + c.policy.UpAfter.Duration),
	}
	return true
}

// counted is how many handlers the raise is judged by. While calls are getting slower, many are over their time and
// not in the mean yet, as if they hung. So they are left out only as far as those that end have not become slower, too.
func (was *raise) counted(r *Reading) float64 {
	if was.stalled || r.Load.Service <= was.service {
		return r.working()
	}
	return min(r.had(), r.working()*float64(r.Load.Service)/float64(max(1, was.service)))
}

// helped says whether enough calls end a second. While calls are getting slower done is too high, since more are
// busy and the slower calls have not ended yet. So the count of calls has to agree, except at the second look.
func (was *raise) helped(r *Reading, enough float64) bool {
	return r.done() >= enough && (was.again || r.Load.Calls >= enough)
}

// recovered is the service time that would show, with the handlers from before a futile raise, that the bottleneck is gone.
func (was *raise) recovered(r *Reading) time.Duration {
	service := float64(r.serviceWith(was.from))
	// If less got done than before, calls have become slower by themselves, or the handlers have made them so.
	// The second time in a row it is taken to be the handlers: that calls get faster without them is no news then.
	if was.retry && r.done() < was.done {
		service *= r.done() / was.done
	}
	return time.Duration(service * 3 / 4)
}
