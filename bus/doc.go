// Package bus is an in-process bus of stages: named bounded queues, each with
// handlers and a limit on how many of them run at once.
//
// A program creates a [Bus] with [New], registers stages with [Bus.Stage] and handlers with
// [Stage.Handle], calls [Bus.Start], and publishes an [Envelope] for each unit of work. If
// a publish returns nil, the envelope was accepted and will get exactly one [Result]. Any
// error means that it was refused, and says why and where. [Bus.Shutdown] waits for
// accepted work to finish.
//
// # Terms
//
//   - A slip is the list of stages that an envelope visits after the current one; see
//     [Via]. Its itinerary is its whole route, and a ring is a route that returns to a
//     stage.
//   - A hop is the move to the next stage of the slip, made when a handler returns nil. If
//     that stage is full, the envelope is parked: it waits in the stage that it is leaving,
//     without occupying a handler.
//   - A dead letter is an envelope that was given up, usually after its last attempt
//     failed. By default the bus keeps it in [Letters]; to redrive it is to publish it
//     again.
//   - A delivery is one attempt to handle an envelope. It is settled when the handler
//     returns, or when a pull consumer acks or nacks it.
//   - An executor, or worker, is a goroutine that calls a stage's handler. A claim, or
//     chunk, is the group of envelopes that it takes from the queue at once.
//   - A topic is a stage with [PubSub] delivery. Each subscriber gets a copy of every
//     envelope.
//   - A shedder refuses work early under overload; see package shedder. "At the door" means
//     at the time of the publish, before the work is accepted.
//   - A credit is a place in a stage that is granted before the publish; see
//     [CreditConfig].
//   - A [Hold] pauses publishing to the bus, or suspends the handlers of a stage.
//   - A live setting can be changed while the bus runs, with [Stage.Tune] or [Bus.Tune].
//
// # Defaults
//
// A stage with the zero [StageConfig] runs one handler at a time (one per shard in sharded
// mode), queues 1024 envelopes, and makes publishers wait when it is full. It does not retry:
// the first error makes a dead letter. So does a hop that finds no room for 5 s (HopTimeout).
// Dead letters are not logged: watch them with [Hooks].DeadLetter, [Bus.Letters] or package
// metrics.
//
// # The account
//
// Nothing is lost silently. Whenever no envelope is on the move,
//
//	accepted = completed + dead-lettered + dropped + abandoned + pending
//
// holds for the bus and for each stage; see [Stats.Check]. Dropped work was accepted and
// then discarded, for example because its deadline passed. Abandoned work was unfinished
// when the bus stopped.
//
// # Shards
//
// With Config.Shards each stage is split into shards. Every key belongs to one shard, so
// its envelopes are handled one at a time and in order, without a lock between shards. Each
// shard has a loop that runs the handlers of all stages in turn.
//
//   - A handler that blocks holds up every stage on its shard. If it waits for something
//     outside the bus, such as a database, mark its stage Blocking. [Bus.AppendShards] and
//     the State hook report shards that are held up.
//   - [Bus.Tune] changes the number of shards, and [Stage.Tune] the Concurrency, which
//     decides how many of them a stage uses. Both work under load and do not wait for
//     handlers, except those of a stage with a [Local].
//   - [Local] is per-shard state that the handlers of a stage use without a lock.
//   - Idle shards take over keyless work that waits at other shards. But keyless work from
//     one [Producer] is still handled one at a time, unless Concurrency, Spread or Blocking
//     is set, or the number of shards changes.
//   - StageStats.HotKey names a key that causes most of the work. If a stage does not need
//     order by key, Spread lets all shards handle that key.
//
// # Concurrency
//
// Every method of Bus and Stage is safe for concurrent use, also from inside
// handlers, hooks and callbacks. A [Producer] and a [Batch] belong to one
// goroutine at a time. No hook or callback is called with a lock held.
//
// Use a Bus, Stage, Producer, Lease or Letters only through the pointer that [New] or a
// method returned. Methods panic on their zero values, and on the nil that comes with an
// error or from a failed [Bus.Lookup]. [Bus.Publish] takes a stage's name, and returns
// ErrNoStage for an unknown one.
//
// # Timing
//
// To keep the statistics cheap, the bus reads a coarse clock once per chunk of envelopes.
// StageConfig.ExactTiming reads it for every envelope instead. Either way the histogram's
// buckets add an error of at most 3.2 %.
//
// A stage whose handlers take less than about 20 µs works in chunks of up to 64 envelopes,
// or 128 below 2 µs. It records the wait of the chunk's first envelope and the chunk's mean
// service time. So p50 and p99 are those of chunks, and are off by at most the duration of
// one chunk: below 1.3 ms, or a few milliseconds at the moment when handlers turn slow. The
// waits within a chunk differ by up to a millisecond or 3.2 %, which adds to their error. A
// single call that takes several milliseconds among fast ones is recorded by itself.
//
// Slower stages are timed envelope by envelope, unless StageConfig.Batch fixes larger
// chunks, which raises the error. A call and its immediate retries are recorded with their
// mean. Without ExactTiming, a handler's service time includes what its executor waits for
// afterwards: the journal, the DeadLetter hook, or callbacks that lag.
package bus
