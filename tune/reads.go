package tune

import (
	"fmt"
	"net/http"
	"strconv"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/tune/api"
)

func (*API) healthz(*call) (any, *api.Problem) { return api.Health{OK: true}, nil }

// readyz fails before Start and from the beginning of a shutdown on. A bus that
// is full, sheds or is out of credit is ready: an autoscaler that counts ready
// pods must see it.
func (a *API) readyz(*call) (any, *api.Problem) {
	switch phase := a.bus.Phase(); phase {
	case "running":
		return api.Health{OK: true}, nil
	case "new":
		return nil, problem(http.StatusServiceUnavailable, api.NotStarted, "the bus has not been started")
	default:
		return nil, problem(http.StatusServiceUnavailable, api.Closed, "the bus is "+phase)
	}
}

// Health returns a handler that serves only /healthz and /readyz, for probes on another port.
// It needs no credentials and changes nothing.
func Health(b *bus.Bus) http.Handler {
	a := &API{bus: b}
	mux := http.NewServeMux()
	for _, r := range []route{{path: "/healthz", serve: a.healthz}, {path: "/readyz", serve: a.readyz}} {
		mux.HandleFunc("GET "+r.path, func(w http.ResponseWriter, q *http.Request) {
			send(w, &call{Request: q, header: w.Header()}, r.serve)
		})
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, q *http.Request) { sendProblem(w, unrouted(mux, q, w.Header())) })
	return mux
}

func (a *API) getStages(*call) (any, *api.Problem) { return a.readStages(), nil }

func (a *API) getMe(c *call) (any, *api.Problem) {
	role := "read"
	if c.id.role >= Write {
		role = "write"
	}
	return api.Me{Name: c.id.name, Role: role, Payloads: c.id.payloads, Bus: a.bus.Name()}, nil
}

func (a *API) readStages() (out api.Stages) {
	a.readings.look(func(s *reading) {
		out = api.Stages{At: s.At.UTC(), Bus: a.wireBus(s), Stages: make([]api.Stage, len(s.Stages))}
		for i := range s.Stages {
			out.Stages[i] = a.wireStage(&s.Stages[i])
		}
	})
	return out
}

// callbacksMany is half of the completion callbacks at which the bus slows its
// handlers down: healthy ones never are so many.
const callbacksMany = 4096

func callbacksBehind(pending int) int {
	if pending < callbacksMany {
		return 0
	}
	return pending
}

func (a *API) wireBus(s *reading) api.Bus {
	journal, callback := a.hangs.in(&s.Stats)
	return api.Bus{
		Name: s.Name, Phase: a.bus.Phase(), Holds: wireHolds(a.bus.Holds()),
		Accepted: s.Accepted, Completed: s.Completed, Lettered: s.DeadLettered, Abandoned: s.Abandoned, Pending: s.Pending,
		Dropped: byReason(&s.Dropped), Refused: byReason(&s.Refused),
		Handlers: s.Handlers, MaxHandlers: s.MaxHandlers, Letters: s.Letters.Count, LatestLetter: s.Letters.Added, SheddingOff: !a.bus.Shedding(),
		CallbacksBehind: callbacksBehind(s.CallbacksPending), Shards: a.bus.Shards(), Stalled: a.wireStalls(s),
		JournalHangs: journal, JournalErrors: s.JournalErrors, CallbackHangs: callback,
	}
}

// wireStalls leaves out shards that the bus has given up: nothing waits for them.
func (a *API) wireStalls(s *reading) (out []api.Stall) {
	for _, sh := range s.shards {
		if sh.Stalled && sh.Stage != "" && sh.Shard < a.bus.Shards() {
			out = append(out, api.Stall{Shard: sh.Shard, Stage: sh.Stage, Since: s.At.Add(-sh.Busy).UTC()})
		}
	}
	return out
}

func (a *API) wireStage(s *bus.StageStats) api.Stage {
	out := api.Stage{
		Name: s.Name, Suspended: s.Suspended, Topic: s.Delivery == bus.PubSub, WaitsFor: a.waitsFor(s),
		Capacity: s.Capacity, Concurrency: s.Concurrency, Pull: s.Pull, InOrder: s.Order == bus.InOrder, Full: s.Full.String(),
		Depth: s.Depth, InFlight: s.InFlight, Delayed: s.Delayed, Postponed: s.Postponed, Parked: s.Parked, Waiters: s.Waiters, Stuck: s.Stuck, Running: s.InFlightSeconds,
		Accepted: s.Accepted, Entered: s.Entered, Hopped: s.Hopped, Completed: s.Completed, Lettered: s.DeadLettered,
		Abandoned: s.Abandoned, Dropped: byReason(&s.Dropped), Refused: byReason(&s.Refused),
		Delivered: s.Delivered, Nacked: s.Nacked, Retried: s.Retried, Detached: s.Detached,
		OldestWait: s.OldestWaiting.String(), OldestCall: s.OldestInFlight.String(), Wait: wireTiming(&s.Wait), Service: wireTiming(&s.Service),
		BehindKeys: s.BehindKeys, Straggler: straggles(s),
	}
	if n := a.bus.Shards(); n > 0 { // the key itself is data of envelopes, and stays away from here
		out.Heat = &api.Heat{Shards: n, Shard: s.HotShard, ShardShare: s.HotShardShare, KeyShare: s.HotKeyShare, OnShards: a.onShards(s)}
	}
	if at, ok := a.bus.Lookup(s.Name); ok && s.Suspended {
		out.Holds = wireHolds(at.Holds())
	}
	return out
}

// onShards says that the handlers of a stage run in the loops of shards.
func (a *API) onShards(s *bus.StageStats) bool {
	at, ok := a.bus.Lookup(s.Name)
	return ok && a.bus.Shards() > 0 && !s.Pull && !at.Config().Blocking
}

func wireTiming(t *bus.Timing) api.Timing {
	return api.Timing{
		Count: t.Count(), Sum: t.Sum().String(), Seconds: t.Seconds(), Mean: t.Mean().String(), P50: t.Quantile(.5).String(),
		P99: t.Quantile(.99).String(), Max: t.Max().String(),
	}
}

func byReason(counts *[reason.Count]uint64) map[string]uint64 {
	var out map[string]uint64
	for i, n := range counts {
		if n == 0 {
			continue
		}
		if out == nil {
			out = map[string]uint64{}
		}
		out[reason.Reason(i).String()] = n
	}
	return out
}

func wireHolds(hs []bus.Hold) []api.Hold {
	out := make([]api.Hold, len(hs))
	for i, h := range hs {
		out[i] = api.Hold{By: h.By, Why: h.Why, Since: h.Since.UTC()}
		if !h.Until.IsZero() {
			until := h.Until.UTC()
			out[i].Until = &until
		}
	}
	return out
}

// noResource says that there is no stage of that name, or that it lacks the part.
func (a *API) noResource(name, part string) *api.Problem {
	detail := fmt.Sprintf("there is no stage %q", clip(name))
	if _, ok := a.bus.Lookup(name); ok {
		detail = fmt.Sprintf("stage %q has no %s", name, part)
	}
	return problem(http.StatusNotFound, api.NotFound, detail)
}

func (a *API) stage(c *call) (*bus.Stage, *api.Problem) {
	s, ok := a.bus.Lookup(c.PathValue("name"))
	if !ok {
		return nil, a.noResource(c.PathValue("name"), "")
	}
	return s, nil
}

// resource reads settings with their owners and sets the ETag.
func (a *API) resource(c *call, part string) (out api.Resource, p *api.Problem) {
	a.mu.Lock()
	defer a.mu.Unlock()
	st := a.stateLocked(c.PathValue("name"), part)
	if st == nil {
		return out, a.noResource(c.PathValue("name"), part)
	}
	a.expireInLocked(st, a.clock.Now(), false)
	c.header.Set("ETag", st.etag())
	return a.describeLocked(st), nil
}

func (a *API) getPart(part string) func(*call) (any, *api.Problem) {
	return func(c *call) (any, *api.Problem) { return orProblem(a.resource(c, part)) }
}

func orProblem[T any](v T, p *api.Problem) (any, *api.Problem) { return v, p }

func (a *API) getStage(c *call) (any, *api.Problem) {
	s, p := a.stage(c)
	if p != nil {
		return nil, p
	}
	r, p := a.resource(c, "")
	out := api.StageDetail{Resource: r, Parts: []string{"credit"}}
	if cr := creditsOf(s); cr.On {
		out.CreditWindow, out.CreditsInHand, out.CreditsUsed, out.CreditsFree = new(cr.Window), cr.InHand, cr.Used, cr.Free
	}
	a.readings.lookAt(s, func(st *bus.StageStats) { out.Stage = a.wireStage(st) })
	if s.Shedder() != nil {
		out.Parts = append(out.Parts, "shedder")
	}
	return out, p
}

// creditsOf visits each producer, so the list of all stages asks for it only where retries are all that waits.
func creditsOf(s *bus.Stage) *bus.CreditState {
	var c bus.CreditState
	s.ReadCredit(&c)
	return &c
}

func (a *API) getBus(c *call) (any, *api.Problem) {
	r, p := a.resource(c, "")
	out := api.BusDetail{Resource: r}
	a.readings.look(func(s *reading) { out.Bus = a.wireBus(s) })
	return out, p
}

func (a *API) getInFlight(c *call) (any, *api.Problem) {
	s, p := a.stage(c)
	if p != nil {
		return nil, p
	}
	out := api.Flights{InFlight: []api.InFlight{}}
	for _, f := range s.InFlight() {
		out.InFlight = append(out.InFlight, api.InFlight{ID: strconv.FormatUint(f.ID, 10), Age: f.Age.String(), Attempt: f.Attempt, Overdue: f.Overdue})
	}
	return out, nil
}

func (a *API) getHistory(c *call) (any, *api.Problem) {
	after, limit, p := paging(c)
	if p != nil {
		return nil, p
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.log.since(after, limit), nil
}

const maxPage = 1000

// afterOf reads the query parameter after.
func afterOf(c *call) (uint64, *api.Problem) {
	v := c.URL.Query().Get("after")
	if v == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(v, 10, 64)
	if err != nil {
		return 0, withFaults(http.StatusBadRequest, api.Invalid, "bad query", []api.Fault{{Field: "after", Value: clip(v), Bound: "must be a number of a page"}})
	}
	return n, nil
}

// paging reads the query parameters after and limit (1 to 1000, default 100).
func paging(c *call) (after uint64, limit int, p *api.Problem) {
	if after, p = afterOf(c); p != nil {
		return 0, 0, p
	}
	limit = 100
	if v := c.URL.Query().Get("limit"); v != "" {
		n, err := strconv.Atoi(v)
		if err != nil || n < 1 || n > maxPage {
			return 0, 0, withFaults(http.StatusBadRequest, api.Invalid, "bad query", []api.Fault{{Field: "limit", Value: clip(v), Bound: "must be from 1 to 1000"}})
		}
		limit = n
	}
	return after, limit, nil
}
