package api

import (
	"encoding/json"
	"time"
)

// Timing summarises a histogram of durations.
type Timing struct {
	Count   uint64  `json:"count"`
	Sum     string  `json:"sum"`     // saturates at 292 years, which the waits in a long queue reach in weeks
	Seconds float64 `json:"seconds"` // the sum, without that limit; use it for the mean between two snapshots
	Mean    string  `json:"mean"`
	P50     string  `json:"p50"`
	P99     string  `json:"p99"`
	Max     string  `json:"max"`
}

// Stage is a snapshot of one stage's statistics. Counters never decrease.
type Stage struct {
	Name      string `json:"name"`
	Suspended bool   `json:"suspended"`
	Holds     []Hold `json:"holds,omitempty"`
	Capacity  int    `json:"capacity"`
	// Concurrency is 1 for a stage with in_order, and otherwise the setting max_outstanding for a
	// pull stage.
	Concurrency int  `json:"concurrency"`
	Pull        bool `json:"pull,omitempty"`     // consumers fetch the work; the stage has no handlers
	InOrder     bool `json:"in_order,omitempty"` // handles one envelope at a time, whatever the concurrency setting
	Topic       bool `json:"topic,omitempty"`    // copies envelopes to subscribers, and has no handlers
	// WaitsFor names what delays the stage's work, if that is not a lack of handlers: resume,
	// subscribers, next_stage, max_handlers, consumers, keys, credits, dependency or delays. With delays,
	// retries or later publishes that are not due have most of its room, or hold up a stage that
	// is in order.
	WaitsFor   string            `json:"waits_for,omitempty"`
	Full       string            `json:"full"`
	Depth      int               `json:"depth"`
	InFlight   int               `json:"in_flight"`
	Delayed    int               `json:"delayed"`
	Postponed  int               `json:"postponed,omitempty"`   // the part of delayed that was published or redriven for later; the rest are retries
	BehindKeys int               `json:"behind_keys,omitempty"` // the part of depth that is known to wait for its key, which a call, a delivery or a retry has
	Parked     int               `json:"parked"`
	Waiters    int               `json:"waiters"`
	Stuck      int               `json:"stuck"`
	Accepted   uint64            `json:"accepted"`
	Entered    uint64            `json:"entered"`
	Hopped     uint64            `json:"hopped"`
	Completed  uint64            `json:"completed"`
	Lettered   uint64            `json:"dead_lettered"`
	Abandoned  uint64            `json:"abandoned"`
	Dropped    map[string]uint64 `json:"dropped,omitempty"` // by reason
	Refused    map[string]uint64 `json:"refused,omitempty"` // by reason
	Delivered  uint64            `json:"delivered"`
	Nacked     uint64            `json:"nacked"`
	Retried    uint64            `json:"retried"`
	Detached   uint64            `json:"detached,omitempty"` // subscribers that this topic has detached because they were full
	OldestWait string            `json:"oldest_waiting"`
	Running    float64           `json:"in_flight_seconds,omitempty"` // the total age of the calls in progress, which service does not include yet
	OldestCall string            `json:"oldest_in_flight,omitempty"`  // the age of the oldest call or delivery in progress
	Straggler  bool              `json:"straggler,omitempty"`         // the oldest call or delivery takes far longer than those that have ended, and may hang
	Wait       Timing            `json:"wait"`
	Service    Timing            `json:"service"`
	Heat       *Heat             `json:"heat,omitempty"` // only if the bus has shards
}

// Values of [Stage].WaitsFor, besides "delays"; later releases may add more.
const (
	WaitsForResume      = "resume"       // the stage is suspended
	WaitsForSubscribers = "subscribers"  // a subscriber of the topic is full
	WaitsForNextStage   = "next_stage"   // handled envelopes are parked, waiting for room in the next stage
	WaitsForMaxHandlers = "max_handlers" // the bus's limit on handlers is reached
	WaitsForConsumers   = "consumers"    // pull consumers fetch fewer envelopes than they may hold
	WaitsForKeys        = "keys"         // the keys of the queued envelopes are being handled or retried
	WaitsForCredits     = "credits"      // running calls hold all credits of the capacity or the fixed window
	WaitsForDependency  = "dependency"   // handlers miss deadlines, so the shedder lets fewer run (the rule "congested")
)

// Heat says how unevenly a stage's work is spread over the shards. Shares are fractions of the
// recent work, from 0 to 1.
type Heat struct {
	Shards     int     `json:"shards"`      // the number of shards of the bus
	Shard      int     `json:"shard"`       // the index of the busiest shard
	ShardShare float64 `json:"shard_share"` // the busiest shard's share
	KeyShare   float64 `json:"key_share"`   // the hottest key's share, or 0; a key below 0.1 may be missed
	// OnShards is true if the stage's handlers run on the shards and share their time with other
	// stages: it is neither Blocking nor a pull stage. With fewer handlers than shards, it uses
	// only that many of them.
	OnShards bool `json:"on_shards,omitempty"`
}

// Stall is a shard that is blocked by one handler.
type Stall struct {
	Shard int       `json:"shard"`
	Stage string    `json:"stage"` // the handler's stage
	Since time.Time `json:"since"`
}

// Bus is a snapshot of the statistics of the whole bus.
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
	MaxHandlers int               `json:"max_handlers"` // 0 means no limit
	Letters     int               `json:"letters"`
	// LatestLetter is the seq of the last dead letter that was stored, even if it has since been
	// removed. It is 0 if there has been none.
	LatestLetter uint64 `json:"latest_letter"`
	// CallbacksBehind is the number of completion callbacks queued behind a slow one. It is 0
	// unless there are so many that handlers are being slowed down, or soon will be.
	CallbacksBehind int     `json:"callbacks_behind,omitempty"`
	SheddingOff     bool    `json:"shedding_off,omitempty"` // the kill switch has turned off all shedding, whatever each shedder's mode
	Shards          int     `json:"shards,omitempty"`       // 0 if the bus is not sharded
	Stalled         []Stall `json:"stalled,omitempty"`      // shards that a handler has blocked for longer than Config.Stall
	// JournalHangs is set while calls of the journal are under way and none returns. It appears after 5 to
	// 10 seconds, and is when that was first seen: up to 5 seconds after it began.
	JournalHangs *time.Time `json:"journal_hangs_since,omitempty"`
	// JournalErrors is the number of entries that the journal has failed to record for work that was
	// already accepted. It never decreases. A publish that it fails to record is refused with store instead.
	JournalErrors uint64 `json:"journal_errors,omitempty"`
	// CallbackHangs is set while a completion callback does not return and others wait behind it. It
	// appears after 5 to 10 seconds, and is when that was first seen: up to 5 seconds after it began.
	CallbackHangs *time.Time `json:"callback_hangs_since,omitempty"`
}

// Stages is the response to GET /v1/stages.
type Stages struct {
	At     time.Time `json:"at"`
	Bus    Bus       `json:"bus"`
	Stages []Stage   `json:"stages"`
}

// StageDetail is the response to GET /v1/stages/{name}.
type StageDetail struct {
	Resource
	Stage Stage    `json:"stage"`
	Parts []string `json:"parts"` // the stage's sub-resources: "credit", "shedder"

	// CreditWindow is the window in effect now, also if the setting lets it adapt. It is there
	// only while the full policy is credit. The credits in hand and in use exceed it after it
	// has shrunk, and with retries and hops that must not wait.
	CreditWindow  *int `json:"credit_window,omitempty"`
	CreditsInHand int  `json:"credits_in_hand,omitempty"` // granted to producers, and not spent
	CreditsUsed   int  `json:"credits_used,omitempty"`    // by envelopes that are queued, delayed, parked or in handlers
	CreditsFree   int  `json:"credits_free,omitempty"`    // available to be granted
}

// BusDetail is the response to GET /v1/bus.
type BusDetail struct {
	Resource
	Bus Bus `json:"bus"`
}

// InFlight is an envelope that is in a handler or held by a pull consumer.
type InFlight struct {
	ID      string `json:"id"` // decimal
	Age     string `json:"age"`
	Attempt int    `json:"attempt"`
	Overdue bool   `json:"overdue"`
}

// Flights is the response to GET /v1/stages/{name}/inflight, oldest first.
type Flights struct {
	InFlight []InFlight `json:"in_flight"`
}

// Letter is a dead letter without its payload and headers.
type Letter struct {
	ID       string    `json:"id"`  // decimal
	Seq      uint64    `json:"seq"` // higher than the seq of every earlier letter
	Stage    string    `json:"stage"`
	From     string    `json:"from,omitempty"`
	Reason   string    `json:"reason"`
	Error    string    `json:"error"`
	Attempts int       `json:"attempts"`
	First    time.Time `json:"first"` // when it entered the stage, or the one in from if set; after a hop timeout, when it was parked
	Last     time.Time `json:"last"`  // when it was given up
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

// LettersRequest is the body of a redrive or purge request. An omitted filter matches every
// letter; a filter that is sent empty is refused.
type LettersRequest struct {
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	ID     string `json:"id,omitempty"` // selects one letter
	Stage  string `json:"stage,omitempty"`
	Why    string `json:"letter_reason,omitempty"`
	Text   string `json:"text,omitempty"`  // selects letters whose error contains this text
	Exact  bool   `json:"exact,omitempty"` // the error must equal text, even if that is empty
	Limit  int    `json:"limit,omitempty"` // 0 means no limit
	// Through excludes letters with a higher seq, such as those that arrived after the caller
	// listed them. Left out, it excludes none; a 0 that is sent is refused. In Go a 0 is left out,
	// so send no request if the bus had no letter when you looked.
	Through uint64 `json:"through,omitempty"`
	// Delay is how long each redriven letter waits before it starts. Redrive only.
	Delay string `json:"delay,omitempty"`
	// Rate spreads the letters over time; 0 means no limit. Redrive only.
	Rate float64 `json:"per_second,omitempty"`
	// MaxRedrives skips letters that have been redriven this many times. 0 means no limit, and
	// more than 255 counts as 255. Redrive only.
	MaxRedrives int `json:"max_redrives,omitempty"`
	// As is the identity of the redriven envelopes: keep-id (the default), new-id with the same
	// idempotency key, or all-new without one. Redrive only.
	As string `json:"as,omitempty"`
}

// LettersDone is the result of a redrive or purge.
type LettersDone struct {
	Redriven int    `json:"redriven"`
	Refused  int    `json:"refused"`           // not sent; still in the store, unless evicted or removed meanwhile
	Skipped  int    `json:"skipped,omitempty"` // already redriven max_redrives times
	Purged   int    `json:"purged"`
	Error    string `json:"error,omitempty"` // the first refusal
}

// Advice says what concurrency a stage needs. It is based on the last ten to twenty seconds,
// or on the duration of one to two typical calls if that is longer.
type Advice struct {
	Stage   string  `json:"stage"`
	Why     string  `json:"why"`     // what the figures are based on, or why there are none
	Service string  `json:"service"` // mean time of a handler call
	Offered float64 `json:"offered"` // arrivals per second: entered, retried, or refused for lack of room
	// Load is how many workers would be busy if all arrivals were served. It is Offered times
	// Service if calls are short and none hangs.
	Load        float64 `json:"offered_load"`
	Drain       float64 `json:"drain"`       // handler calls per second
	Utilisation float64 `json:"utilisation"` // the busy fraction of the concurrency; always of the last seconds, even with long calls
	WaitP99     string  `json:"wait_p99"`    // of the envelopes started, or the wait of the oldest queued one if that is longer
	Concurrency int     `json:"concurrency"` // the current concurrency, as in Stage
	For80       int     `json:"for_80"`      // the concurrency that would give 80 % utilisation; 0 if unknown

	// Credits is, with the full policy Credit, the most handlers that the stage's capacity or
	// fixed window lets run. for_80 may be higher.
	Credits int `json:"credits,omitempty"`

	// Journal is roughly how long a call of the journal takes, if that is half of service or more and the
	// journal has been busy at each look for 15 seconds. The wait for it counts as time of the handlers.
	Journal string `json:"journal,omitempty"`

	Refused     map[string]uint64 `json:"refused,omitempty"` // refused publishes, by reason
	LastRefused string            `json:"last_refused"`      // the rule behind the shedder's latest refusal, however old
	// RefusedLimit is that rule's limit: a number of envelopes, or envelopes a second for fair_share and the rate
	// rules. For deadline it is a time in nanoseconds, and refused_value minus it is how late the work would be.
	RefusedLimit float64 `json:"refused_limit,omitempty"`
	RefusedValue float64 `json:"refused_value,omitempty"` // the value that was compared with the limit
}

// Health is the response to /healthz and /readyz. A bus that is not ready answers with
// a [Problem].
type Health struct {
	OK     bool   `json:"ok"`
	Reason string `json:"reason,omitempty"` // why OK is false; package client copies it from the problem
}

// Me is the caller's identity, as the server sees it.
type Me struct {
	Name     string `json:"name"`     // the name of the credential; "" without one
	Role     string `json:"role"`     // "read" or "write"
	Payloads bool   `json:"payloads"` // whether the caller may see the content of dead letters
	Bus      string `json:"bus"`
}

// Graph shows the stages, and the routes that work has taken between them.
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

// Edge is a route by which envelopes entered a stage. The edges into a stage add up to its
// Entered.
type Edge struct {
	From      string  `json:"from"` // "" stands for publishers
	To        string  `json:"to"`
	Hops      uint64  `json:"hops"`       // the total since the start
	PerSecond float64 `json:"per_second"` // the recent rate
	Kind      string  `json:"kind"`       // "hop", "copy" to a subscriber, or "letter" to a dead-letter stage

	Unsubscribed bool `json:"unsubscribed,omitempty"` // the subscriber has left; the edge is kept for its count
}

// Content is the payload and headers of a dead letter, as far as the embedding program reveals
// them.
type Content struct {
	ID       string            `json:"id"`
	Type     string            `json:"type"` // the Go type of the payload
	Size     int               `json:"size"` // in bytes; -1 if unknown
	Payload  json.RawMessage   `json:"payload,omitempty"`
	Headers  map[string]string `json:"headers,omitempty"`
	Redacted bool              `json:"redacted"` // the payload or some headers are withheld
}

// State is the data of the event "state".
type State struct {
	At       time.Time `json:"at"`
	Resource string    `json:"resource"` // "bus" or "stages/{name}"
	State    string    `json:"state"`    // such as "started", "paused", "suspended", "resumed", "tuned", "draining", "closed"
	Reason   string    `json:"reason"`
	By       string    `json:"by,omitempty"` // for "resumed": whose hold ended last, not who ended it
}

// Lost is the data of the event "lost": the number of changes that were overwritten before
// this client received them. It includes changes of state if the client is over 256 of them behind.
type Lost struct {
	Lost uint64 `json:"lost"`
}

// Names of the events of GET /v1/events.
const (
	EventStats  = "stats"  // Stages, at once and then every second
	EventChange = "change" // Entry; the id is its Seq
	EventState  = "state"  // State
	EventLost   = "lost"   // Lost; the id is the Seq of the last lost Entry, if any
)

// Point summarises the interval that ends at At, for a stage or for the bus. Rates are per
// second.
type Point struct {
	Seq         uint64    `json:"seq"` // increases by 1 with each point
	At          time.Time `json:"at"`
	In          float64   `json:"in"`          // entered; for the bus, accepted
	Out         float64   `json:"out"`         // completed or passed to the next stage; for the bus, completed
	Refused     float64   `json:"refused"`     // refused publishes
	Failed      float64   `json:"failed"`      // dead-lettered, dropped or abandoned
	Depth       int       `json:"depth"`       // at the end of the interval; for the bus, pending
	InFlight    int       `json:"in_flight"`   // at the end of the interval; for the bus, the sum over all stages except topics
	Concurrency int       `json:"concurrency"` // for the bus, the sum over all stages
	// Utilisation is the busy fraction of the concurrency, from 0 to 1, including calls still in
	// progress. For the bus it is the highest of any stage.
	Utilisation float64 `json:"utilisation"`
	// WaitP99 covers the envelopes started; if there were none, it is the wait of the oldest
	// queued one. For the bus it is the longest of any stage.
	WaitP99 string `json:"wait_p99"`
	Service string `json:"service"` // mean time of a handler call; for the bus, the longest of any stage
}

// Recent is the response to GET /v1/recent and /v1/stages/{name}/recent: the last fifteen
// minutes, oldest first. To get only newer points, pass the Seq of the last known one as the
// query parameter "after".
type Recent struct {
	Every  string           `json:"every"`
	Points []Point          `json:"points"`
	Latest map[string]Point `json:"latest,omitempty"` // for the bus only: the last point of each stage
}
