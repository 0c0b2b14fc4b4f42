// Package bus is an in-process bus of stages: named bounded queues, each with
// handlers and a limit on how many of them run at once.
//
// A program makes a [Bus], registers stages with [Bus.Stage] and handlers with
// [Stage.Handle], starts it, and publishes envelopes. A nil error from a
// publish means accepted: from then on the bus owes the envelope exactly one
// [Result]. Any other answer means refused, and the error says why and where.
//
// # The account
//
// Nothing is lost silently. Whenever nothing is moving,
//
//	accepted = completed + dead-lettered + dropped + abandoned + pending
//
// holds on the bus, and the same by stage; see [Stats.Check].
//
// # Timing
//
// One coarse clock stamps entry, start and end, read once a chunk of
// envelopes. A stage whose handlers take less than about 20 µs is handled in
// chunks of up to 64 envelopes, 128 below 2 µs: the recorded wait is that of the chunk's first
// envelope and the recorded service time the chunk's mean, so p50 and p99 are
// those of chunks, with an error of at most the time of one chunk (below
// 1.3 ms; some milliseconds at the moment when handlers turn slow). A call that takes
// several milliseconds among fast ones is recorded by itself. The waits of one chunk are
// within a millisecond or 3.2 % of each other, which adds to their error.
// Slower stages are timed envelope by envelope, unless StageConfig.Batch fixes
// larger chunks, and the error with them; a call and its retries at once are
// recorded with their mean. Either way the
// histogram's buckets add at most 3.2 %. StageConfig.ExactTiming reads the
// clock for every envelope. Without it the service time of a handler includes
// what its executor then waits for: the journal, the DeadLetter hook, or callbacks that lag.
//
// # Shards
//
// With Config.Shards each stage is split over shards, and a key belongs to one of
// them: it is handled one at a time, in order, without a lock between the shards.
//
//   - [Bus.Tune] changes the number of shards, and [Stage.Tune] the Concurrency that
//     says how many of them a stage uses, under load and without waiting for handlers.
//   - Idle shards take on work without a key that waits at others. Unless Concurrency, Spread
//     or Blocking is set, what one [Producer] has published is handled one at a time even so,
//     but not across a change of the number of shards.
//   - [Local] is state that the handlers of a stage use without a lock.
//   - A handler in the loop of a shard holds the others of that shard up. One that waits
//     for something outside the bus belongs in a stage with Blocking; [Bus.AppendShards] and the State
//     hook tell of one that does not.
//   - StageStats.HotKey names a key that makes most of the work; a stage to which keys
//     mean nothing takes it apart with Spread.
//
// # Concurrency
//
// Every method of Bus and Stage is safe for concurrent use, also from inside
// handlers, hooks and callbacks. A [Producer] and a [Batch] belong to one
// goroutine at a time. No hook or callback is called with a lock held.
//
// A Bus, Stage, Producer, Lease or Letters comes from [New] or from a method, and is
// used by that pointer. Their zero values are of no use, nor is the nil that comes
// with an error or from a failed [Bus.Lookup]: their methods panic. [Bus.Publish]
// takes a name, and answers an unknown one with ErrNoStage.
package bus
