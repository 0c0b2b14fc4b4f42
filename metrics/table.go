package metrics

import (
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// figure is one series: its name behind the prefix, its help and its value. A
// name that ends in _total is a counter, any other a gauge.
type figure[T any] struct {
	name, help string
	value      func(*T) float64
}

// busReading and stageReading are what the values of one scrape are taken from.
type busReading struct {
	*bus.Stats
	shards              int
	phase               string
	paused              bool
	expiries, conflicts uint64
}

type stageReading struct {
	*bus.StageStats
	load   offered.Load
	shed   shedder.State
	credit bus.CreditState
}

func number[T int | uint64](n T) float64 { return float64(n) }

func flag(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

func seconds(d time.Duration) float64 { return d.Seconds() }

//nolint:gochecknoglobals // the table of what each stage has
var stageFigures = []figure[stageReading]{
	{"accepted_total", "Publishes, dead letters and redrives taken in.", func(s *stageReading) float64 { return number(s.Accepted) }},
	{"from_letters_total", "Dead letters of other stages taken in.", func(s *stageReading) float64 { return number(s.FromLetters) }},
	{"from_redrive_total", "Redriven dead letters taken in.", func(s *stageReading) float64 { return number(s.FromRedrive) }},
	{"entered_total", "All envelopes that came in: accepted, hops and copies.", func(s *stageReading) float64 { return number(s.Entered) }},
	{"copies_total", "Copies that entered for subscribers.", func(s *stageReading) float64 { return number(s.CopiesMade) }},
	{"hopped_total", "Envelopes acknowledged and gone to the next stage.", func(s *stageReading) float64 { return number(s.Hopped) }},
	{"completed_total", "Envelopes acknowledged here at the end of their itinerary.", func(s *stageReading) float64 { return number(s.Completed) }},
	{"dead_lettered_total", "Envelopes that became dead letters.", func(s *stageReading) float64 { return number(s.DeadLettered) }},
	{"abandoned_total", "Envelopes left when the bus ended.", func(s *stageReading) float64 { return number(s.Abandoned) }},
	{"delivered_total", "Handler calls and deliveries handed out.", func(s *stageReading) float64 { return number(s.Delivered) }},
	{"nacked_total", "Failed deliveries.", func(s *stageReading) float64 { return number(s.Nacked) }},
	{"retried_total", "Deliveries that are tried again.", func(s *stageReading) float64 { return number(s.Retried) }},
	{"late_total", "Settlements that came after their delivery had ended.", func(s *stageReading) float64 { return number(s.Late) }},
	{"panics_total", "Handler panics that were recovered.", func(s *stageReading) float64 { return number(s.Panics) }},
	{"lapsed_total", "Leases of pull consumers that lapsed.", func(s *stageReading) float64 { return number(s.Lapsed) }},
	{"detached_total", "Subscribers that were detached.", func(s *stageReading) float64 { return number(s.Detached) }},
	{"depth", "Envelopes that wait: queued, delayed or parked.", func(s *stageReading) float64 { return number(s.Depth) }},
	{"in_flight", "Envelopes in handlers, with pull consumers or copied and not ended.", func(s *stageReading) float64 { return number(s.InFlight) }},
	{"delayed", "Of the depth: retries and later publishes that wait for their time.", func(s *stageReading) float64 { return number(s.Delayed) }},
	{"parked", "Of the depth: acknowledged; the next stage is full, or its shedder or credits let no more in.", func(s *stageReading) float64 { return number(s.Parked) }},
	{"lagging", "Copies parked for slow subscribers.", func(s *stageReading) float64 { return number(s.Lagging) }},
	{"waiters", "Publishers that wait for room.", func(s *stageReading) float64 { return number(s.Waiters) }},
	{"stuck", "Of those in flight: cancelled or over their time limit, and not returned.", func(s *stageReading) float64 { return number(s.Stuck) }},
	{"offered_load", "Workers that the arrivals need, in a steady state arrivals a second times mean service time, since a scrape that is 10 seconds ago or more; and those that hang.", func(s *stageReading) float64 { return s.load.Offered }},
	{"busy_workers", "Workers that were busy on average since a scrape that is 10 seconds ago or more, with the calls that are still under way.", func(s *stageReading) float64 { return s.load.Busy }},
	{"executors", "Executors at work.", func(s *stageReading) float64 { return number(s.Executors) }},
	{"depth_high_water", "The greatest depth since the marks were reset.", func(s *stageReading) float64 { return number(s.MaxDepth) }},
	{"in_flight_high_water", "The most in flight since the marks were reset.", func(s *stageReading) float64 { return number(s.MaxInFlight) }},
	{"oldest_waiting_seconds", "Age of the oldest envelope that waits, leaving out the delayed and the parked; 0 is none.", func(s *stageReading) float64 { return seconds(s.OldestWaiting) }},
	{"oldest_in_flight_seconds", "Time of the longest delivery under way; 0 is none.", func(s *stageReading) float64 { return seconds(s.OldestInFlight) }},
	{"capacity", "Capacity in force, in envelopes.", func(s *stageReading) float64 { return number(s.Capacity) }},
	{"concurrency", "Concurrency in force, in handlers; 1 if the stage is in order, else of a pull stage the most that consumers may hold.", func(s *stageReading) float64 { return number(s.Concurrency) }},
	{"batch", "Claim size in force, in envelopes.", func(s *stageReading) float64 { return number(s.Batch) }},
	{"pull", "1 if consumers pull the work of the stage, which has no handlers then.", func(s *stageReading) float64 { return flag(s.Pull) }},
	{"suspended", "1 while the stage is suspended.", func(s *stageReading) float64 { return flag(s.Suspended) }},
}

//nolint:gochecknoglobals // the table of what a stage with a shedder has besides
var shedFigures = []figure[stageReading]{
	{"shedder_refusals_total", "Publishes that the shedder refused, and with ShedInside also hops and retries; in mode observe those that it would have refused.", func(s *stageReading) float64 { return number(s.shed.Shed) }},
	{"shedder_panics_total", "Panics of the shedder's policy that were recovered; work is admitted if its decision ends so.", func(s *stageReading) float64 { return number(s.shed.Panics) }},
	{"shedder_enforcing", "1 while the shedder may refuse; 0 if it is off, only observes or was stopped.", func(s *stageReading) float64 { return flag(s.shed.Mode == shedder.On && !s.shed.Killed) }},
	{"shedder_bound", "How many envelopes the shedder lets wait; 0 is not known yet.", func(s *stageReading) float64 { return number(s.shed.Bound) }},
	{"shedder_target_seconds", "Wait that the shedder's bound is made for; 0 is not known yet.", func(s *stageReading) float64 { return seconds(s.shed.Target) }},
}

//nolint:gochecknoglobals // the table of what a stage of a bus with shards has besides
var shardFigures = []figure[stageReading]{
	{"shard_stalls_total", "How often a handler has held up its shard for longer than Config.Stall.", func(s *stageReading) float64 { return number(s.Stalls) }},
	{"stalled_shards", "Shards that a handler of the stage holds up now.", func(s *stageReading) float64 { return number(s.Stalled) }},
	{"hot_shard_ratio", "Share of recent work done by the busiest shard, 0 to 1.", func(s *stageReading) float64 { return s.HotShardShare }},
	{"hot_key_ratio", "Share of recent work caused by the hottest key, 0 to 1; a key below 0.1 may be missed.", func(s *stageReading) float64 { return s.HotKeyShare }},
}

//nolint:gochecknoglobals // the table of what a stage with Full Credit has besides
var creditFigures = []figure[stageReading]{
	{"credit_granted_total", "Credits granted to producers.", func(s *stageReading) float64 { return number(s.credit.Granted) }},
	{"credit_expired_total", "Credits taken back because they were not used in time.", func(s *stageReading) float64 { return number(s.credit.Expired) }},
	{"credit_blocked_seconds_total", "Time that producers have waited for credits, added up.", func(s *stageReading) float64 { return s.credit.BlockedSeconds }},
	{"credit_window", "Credits in all, in force.", func(s *stageReading) float64 { return number(s.credit.Window) }},
	{"credit_in_hand", "Credits granted and not spent.", func(s *stageReading) float64 { return number(s.credit.InHand) }},
	{"credit_free", "Credits that could be granted now.", func(s *stageReading) float64 { return number(s.credit.Free) }},
}

//nolint:gochecknoglobals // the table of what the bus has
var busFigures = []figure[busReading]{
	{"accepted_total", "Envelopes accepted.", func(s *busReading) float64 { return number(s.Accepted) }},
	{"completed_total", "Envelopes completed; copies are not counted.", func(s *busReading) float64 { return number(s.Completed) }},
	{"dead_lettered_total", "Envelopes that became dead letters; copies are not counted.", func(s *busReading) float64 { return number(s.DeadLettered) }},
	{"abandoned_total", "Envelopes left when the bus ended; copies are not counted.", func(s *busReading) float64 { return number(s.Abandoned) }},
	{"panics_total", "Panics recovered in callbacks, hooks and other code of the program that the bus calls, except for handlers and shedders' policies.", func(s *busReading) float64 { return number(s.Panics) }},
	{"drops_untold_total", "Dropped envelopes that the drop hook was not told of, because it was too slow.", func(s *busReading) float64 { return number(s.DropsUntold) }},
	{"callbacks_total", "Completion callbacks that have begun.", func(s *busReading) float64 { return number(s.CallbacksBegun) }},
	{"journal_calls_total", "Calls of the journal that have returned.", func(s *busReading) float64 { return number(s.JournalCalls) }},
	{"journal_errors_total", "Entries that the journal refused after the accept.", func(s *busReading) float64 { return number(s.JournalErrors) }},
	{"letters_added_total", "Dead letters stored.", func(s *busReading) float64 { return number(s.Letters.Added) }},
	{"letters_evicted_total", "Dead letters evicted by a bound of the store.", func(s *busReading) float64 { return number(s.Letters.Evicted) }},
	{"letters_purged_total", "Dead letters purged.", func(s *busReading) float64 { return number(s.Letters.Purged) }},
	{"setting_expiries_total", "Leases and holds of settings that have run out; see Options.Tuning.", func(s *busReading) float64 { return number(s.expiries) }},
	{"setting_conflicts_total", "Writes refused because a controller owns the setting; see Options.Tuning.", func(s *busReading) float64 { return number(s.conflicts) }},
	{"running", "1 from the start of the bus until its shutdown begins.", func(s *busReading) float64 { return flag(s.phase == "running") }},
	{"paused", "1 while admission is paused.", func(s *busReading) float64 { return flag(s.paused) }},
	{"pending", "Envelopes accepted and not ended; copies are not counted.", func(s *busReading) float64 { return number(s.Pending) }},
	{"handlers", "Executors at work over all stages.", func(s *busReading) float64 { return number(s.Handlers) }},
	{"max_handlers", "Limit of the executors at work; 0 is none.", func(s *busReading) float64 { return number(s.MaxHandlers) }},
	{"shards", "Shards of the bus; 0 if it is not sharded.", func(s *busReading) float64 { return number(s.shards) }},
	{"callbacks_pending", "Completion callbacks that wait to be called; from 8,192 on, work with a callback slows to their pace.", func(s *busReading) float64 { return number(s.CallbacksPending) }},
	{"journal_running", "Calls of the journal that have not returned yet.", func(s *busReading) float64 { return number(s.JournalRunning) }},
	{"letters", "Dead letters in the store.", func(s *busReading) float64 { return number(s.Letters.Count) }},
	{"letters_bytes", "Size of the dead letters in the store.", func(s *busReading) float64 { return float64(s.Letters.Bytes) }},
	{"letters_oldest_seconds", "Age of the oldest dead letter; 0 is none.", func(s *busReading) float64 { return seconds(s.Letters.Oldest) }},
}

// always says whether the series of a reason is there although its count is 0.
// One that is not expected appears with its first count.
func alwaysRefused(r reason.Reason) bool {
	return r > reason.None && r <= reason.Store || r == reason.NoHandler
}

func alwaysDropped(r reason.Reason) bool {
	switch r {
	case reason.Expired, reason.Canceled, reason.NoStage, reason.Type,
		reason.Evicted, reason.PushedOut, reason.Discarded, reason.Doomed, reason.Lag:
		return true
	default:
		return false
	}
}
