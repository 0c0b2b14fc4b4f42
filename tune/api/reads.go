package api

import (
	"encoding/json"
	"time"
)

// Timing sums up a histogram of durations.
type Timing struct {
	Count   uint64  `json:"count"`
	Sum     string  `json:"sum"`     // of all; it stays at 292 years, which a long queue reaches in weeks
	Seconds float64 `json:"seconds"` // the sum without that end: two readings give the mean of the time between them
	Mean    string  `json:"mean"`
	P50     string  `json:"p50"`
	P99     string  `json:"p99"`
	Max     string  `json:"max"`
}

// Stage is a reading of one stage. Counters never go down.
type Stage struct {
	Name        string            `json:"name"`
	Suspended   bool              `json:"suspended"`
	Holds       []Hold            `json:"holds,omitempty"`
	Capacity    int               `json:"capacity"`
	Concurrency int               `json:"concurrency"`         // 1 if it is in order, else of a pull stage the setting max_outstanding
	Pull        bool              `json:"pull,omitempty"`      // consumers take its work; it has no handlers
	InOrder     bool              `json:"in_order,omitempty"`  // it does one at a time, whatever the setting concurrency
	Topic       bool              `json:"topic,omitempty"`     // it makes copies for subscribers and has no handlers
	WaitsFor    string            `json:"waits_for,omitempty"` // what holds its work up now, if no want of handlers: resume, subscribers, next_stage, max_handlers, consumers, keys, credits or dependency
	Full        string            `json:"full"`
	Depth       int               `json:"depth"`
	InFlight    int               `json:"in_flight"`
	Delayed     int               `json:"delayed"`
	Postponed   int               `json:"postponed,omitempty"` // of delayed: published or redriven for later; the others are retries
	Parked      int               `json:"parked"`
	Waiters     int               `json:"waiters"`
	Stuck       int               `json:"stuck"`
	Accepted    uint64            `json:"accepted"`
	Entered     uint64            `json:"entered"`
	Hopped      uint64            `json:"hopped"`
	Completed   uint64            `json:"completed"`
	Lettered    uint64            `json:"dead_lettered"`
	Abandoned   uint64            `json:"abandoned"`
	Dropped     map[string]uint64 `json:"dropped,omitempty"` // by reason
	Refused     map[string]uint64 `json:"refused,omitempty"` // by reason
	Delivered   uint64            `json:"delivered"`
	Nacked      uint64            `json:"nacked"`
	Retried     uint64            `json:"retried"`
	OldestWait  string            `json:"oldest_waiting"`
	Running     float64           `json:"in_flight_seconds,omitempty"` // sum of the ages of the calls under way, which service does not have yet
	OldestCall  string            `json:"oldest_in_flight,omitempty"`  // the age of the oldest call or delivery under way
	Wait        Timing            `json:"wait"`
	Service     Timing            `json:"service"`
	Heat        *Heat             `json:"heat,omitempty"` // only if the bus has shards
}

// Values of [Stage].WaitsFor; later releases may know more.
const (
	WaitsForResume      = "resume"       // it is suspended
	WaitsForSubscribers = "subscribers"  // one of a topic's is full
	WaitsForNextStage   = "next_stage"   // what it has done is parked
	WaitsForMaxHandlers = "max_handlers" // the limit of the bus is reached
	WaitsForConsumers   = "consumers"    // of a pull stage: they ask for less than they may hold
	WaitsForKeys        = "keys"         // those of what waits are being handled, or retried
	WaitsForCredits     = "credits"      // each call holds one, and its capacity or fixed window has none for a further call
	WaitsForDependency  = "dependency"   // handlers miss deadlines, and the shedder lets fewer run: the rule congested
)

// Heat says how unevenly the work of a stage is spread over the shards of the bus.
// Shares are of recent work, 0 to 1.
type Heat struct {
	Shards     int     `json:"shards"`      // of the bus
	Shard      int     `json:"shard"`       // the busiest
	ShardShare float64 `json:"shard_share"` // what it does
	KeyShare   float64 `json:"key_share"`   // what the hottest key makes; one below 0.1 may be missed, and 0 is none
}

// Stall is a shard that one handler holds up.
type Stall struct {
	Shard int       `json:"shard"`
	Stage string    `json:"stage"` // whose handler it is
	Since time.Time `json:"since"`
}

// Bus is a reading of the bus's account.
type Bus struct {
	Name        string            `json:"name"`
	Phase       string            `json:"phase"` // "new", "running", "draining" or "closed"
	Holds       []Hold            `json:"holds,omitempty"`
	Accepted    uint64            `json:"accepted"`
	Completed   uint64            `json:"completed"`
	Lettered    uint64            `json:"dead_lettered"`
	Abandoned   uint64            `json:"abandoned"`
	Pending     uint64            `json:"pending"`
	Dropped     map[string]uint64 `json:"dropped,omitempty"`
	Refused     map[string]uint64 `json:"refused,omitempty"`
	Handlers    int               `json:"handlers"`
	MaxHandlers int               `json:"max_handlers"` // 0 is no bound
	Letters     int               `json:"letters"`
	// LatestLetter is the seq of the letter that was stored last, also if it is gone; 0 is none.
	LatestLetter uint64 `json:"latest_letter"`
	// CallbacksBehind is how many completion callbacks wait for a slow one, if so many do
	// that handlers wait for it, too, or are about to.
	CallbacksBehind int     `json:"callbacks_behind,omitempty"`
	SheddingOff     bool    `json:"shedding_off,omitempty"` // the kill switch is thrown: no stage sheds, whatever its shedder's mode
	Shards          int     `json:"shards,omitempty"`       // 0 is none
	Stalled         []Stall `json:"stalled,omitempty"`      // shards that a handler holds up for longer than Config.Stall
}

// Stages is the answer to GET /v1/stages.
type Stages struct {
	At     time.Time `json:"at"`
	Bus    Bus       `json:"bus"`
	Stages []Stage   `json:"stages"`
}

// StageDetail is the answer to GET /v1/stages/{name}.
type StageDetail struct {
	Resource
	Stage Stage    `json:"stage"`
	Parts []string `json:"parts"` // resources below this one: "credit", "shedder"
}

// BusDetail is the answer to GET /v1/bus.
type BusDetail struct {
	Resource
	Bus Bus `json:"bus"`
}

// InFlight is an envelope inside a handler or with a pull consumer.
type InFlight struct {
	ID      string `json:"id"` // decimal
	Age     string `json:"age"`
	Attempt int    `json:"attempt"`
	Overdue bool   `json:"overdue"`
}

// Flights is the answer to GET /v1/stages/{name}/inflight, oldest first.
type Flights struct {
	InFlight []InFlight `json:"in_flight"`
}

// Letter is a dead letter without its payload and headers.
type Letter struct {
	ID       string    `json:"id"`  // decimal
	Seq      uint64    `json:"seq"` // higher than that of every earlier letter
	Stage    string    `json:"stage"`
	From     string    `json:"from,omitempty"`
	Reason   string    `json:"reason"`
	Error    string    `json:"error"`
	Attempts int       `json:"attempts"`
	First    time.Time `json:"first"`
	Last     time.Time `json:"last"`
	Slip     []string  `json:"slip,omitempty"`
	Redrives int       `json:"redrives"`
	Payload  string    `json:"payload_type"` // the Go type; see Content
}

// Letters is a page of dead letters, oldest first. Next is the value of the
// query parameter "after" for the next page, or "".
type Letters struct {
	Letters []Letter `json:"letters"`
	Next    string   `json:"next,omitempty"`
}

// LettersRequest is the body of redrive and purge. A filter that is left out matches all; one that
// is sent empty is refused.
type LettersRequest struct {
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	ID     string `json:"id,omitempty"` // one letter
	Stage  string `json:"stage,omitempty"`
	Why    string `json:"letter_reason,omitempty"`
	Text   string `json:"text,omitempty"`  // is part of the error
	Exact  bool   `json:"exact,omitempty"` // text is the whole error, also if it is empty
	Limit  int    `json:"limit,omitempty"` // 0 is all
	// Through spares the letters with a higher seq, which came since one has looked; 0 spares none.
	Through uint64 `json:"through,omitempty"`
	// For redrive alone: Delay is how long each waits before it is started, Rate
	// spreads them over time (0 is no bound), and letters that were redriven
	// MaxRedrives times stay (0 is no bound; more than 255 counts as 255).
	Delay       string  `json:"delay,omitempty"`
	Rate        float64 `json:"per_second,omitempty"`
	MaxRedrives int     `json:"max_redrives,omitempty"`
	// For redrive alone: who they are then. It is keep-id (the default), new-id with
	// the same idempotency key, or all-new without one.
	As string `json:"as,omitempty"`
}

// LettersDone says what redrive or purge did.
type LettersDone struct {
	Redriven int    `json:"redriven"`
	Refused  int    `json:"refused"`           // by their stage; still in the store
	Skipped  int    `json:"skipped,omitempty"` // redriven max_redrives times before
	Purged   int    `json:"purged"`
	Error    string `json:"error,omitempty"` // the first refusal
}

// Advice is what the readings of the last ten to twenty seconds say about a
// stage's concurrency, or those of one to two usual calls if that is longer.
type Advice struct {
	Stage       string  `json:"stage"`
	Why         string  `json:"why"`          // what the figures rest on, or why there are none
	Service     string  `json:"service"`      // mean time of a handler call
	Offered     float64 `json:"offered"`      // arrivals a second: entered, retried, or refused for lack of room
	Load        float64 `json:"offered_load"` // workers that would be busy if all were served; Offered times Service where calls are short and none hangs
	Drain       float64 `json:"drain"`        // handler calls a second
	Utilisation float64 `json:"utilisation"`  // of the concurrency, 0 to 1, in the last seconds however long a call is
	WaitP99     string  `json:"wait_p99"`     // of what was started, or what the oldest has waited if that is longer
	Concurrency int     `json:"concurrency"`  // in force, as in Stage
	For80       int     `json:"for_80"`       // that would give a utilisation of 80 %; 0 is unknown

	Credits int `json:"credits,omitempty"` // with credits, the most handlers that its capacity or fixed window lets run; for_80 may be more

	Refused      map[string]uint64 `json:"refused,omitempty"`       // publishes, by reason
	LastRefused  string            `json:"last_refused"`            // rule of the shedder's latest refusal, at any time
	RefusedLimit float64           `json:"refused_limit,omitempty"` // its limit
	RefusedValue float64           `json:"refused_value,omitempty"` // and what stood against it
}

// Health is the answer to /healthz and /readyz. A bus that is not ready answers with
// a [Problem].
type Health struct {
	OK     bool   `json:"ok"`
	Reason string `json:"reason,omitempty"` // why not; package client takes it from the problem
}

// Me says who the server takes the asker for.
type Me struct {
	Name     string `json:"name"`     // of the credential; "" without one
	Role     string `json:"role"`     // "read" or "write"
	Payloads bool   `json:"payloads"` // whether it may see what dead letters hold
	Bus      string `json:"bus"`
}

// Graph is the topology as it was observed.
type Graph struct {
	At     time.Time    `json:"at"`
	Stages []GraphStage `json:"stages"`
	Edges  []Edge       `json:"edges"`
}

// GraphStage is a node of the graph.
type GraphStage struct {
	Name     string `json:"name"`
	Kind     string `json:"kind"` // "stage" or "topic"
	Depth    int    `json:"depth"`
	InFlight int    `json:"in_flight"`
}

// Edge is a way on which envelopes came into a stage. What comes in on all edges
// is the Entered of the stage.
type Edge struct {
	From      string  `json:"from"` // "" is publishers
	To        string  `json:"to"`
	Hops      uint64  `json:"hops"`       // since the start
	PerSecond float64 `json:"per_second"` // the recent rate
	Kind      string  `json:"kind"`       // "hop", "copy" to a subscriber, or "letter" to a dead-letter stage

	Unsubscribed bool `json:"unsubscribed,omitempty"` // the subscriber has left: the edge stays for its count
}

// Content is what a dead letter holds, as far as the embedder shows it.
type Content struct {
	ID       string            `json:"id"`
	Type     string            `json:"type"` // the Go type of the payload
	Size     int               `json:"size"` // in bytes; -1 is unknown
	Payload  json.RawMessage   `json:"payload,omitempty"`
	Headers  map[string]string `json:"headers,omitempty"`
	Redacted bool              `json:"redacted"` // more is there than is shown
}

// State is the data of the event "state".
type State struct {
	At       time.Time `json:"at"`
	Resource string    `json:"resource"` // "bus" or "stages/{name}"
	State    string    `json:"state"`    // such as "started", "paused", "suspended", "resumed", "tuned", "draining", "closed"
	Reason   string    `json:"reason"`
	By       string    `json:"by,omitempty"`
}

// Lost is the data of the event "lost": so many changes were overwritten before
// this reader got them.
type Lost struct {
	Lost uint64 `json:"lost"`
}

// Names of the events of GET /v1/events.
const (
	EventStats  = "stats"  // Stages, at once and then each second
	EventChange = "change" // Entry; the id is its Seq
	EventState  = "state"  // State
	EventLost   = "lost"   // Lost
)

// Point is what happened in the time that ends at At. Rates are per second.
type Point struct {
	Seq         uint64    `json:"seq"` // rises by 1
	At          time.Time `json:"at"`
	In          float64   `json:"in"`          // entered; of the bus: accepted
	Out         float64   `json:"out"`         // completed or gone to the next stage
	Refused     float64   `json:"refused"`     // publishes
	Failed      float64   `json:"failed"`      // dead-lettered, dropped or abandoned
	Depth       int       `json:"depth"`       // at the end; of the bus: pending
	InFlight    int       `json:"in_flight"`   // at the end; of the bus: the sum of its stages that are no topics
	Concurrency int       `json:"concurrency"` // of the bus: the sum of its stages
	Utilisation float64   `json:"utilisation"` // of the concurrency, 0 to 1, with calls of several seconds at the end; of the bus: the highest of its stages
	WaitP99     string    `json:"wait_p99"`    // of what was started; if nothing was, what the oldest has waited; of the bus: the longest of its stages
	Service     string    `json:"service"`     // mean time of a handler call; of the bus: the longest of its stages
}

// Recent is the answer to GET /v1/recent and /v1/stages/{name}/recent: the last
// fifteen minutes, oldest first. The query parameter "after" is the Seq of a
// point that is known already.
type Recent struct {
	Every  string           `json:"every"`
	Points []Point          `json:"points"`
	Latest map[string]Point `json:"latest,omitempty"` // of the bus: the last point of each stage
}
