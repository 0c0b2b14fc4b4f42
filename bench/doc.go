// Package bench measures the bus beside hand-written channels and other libraries.
//
// The table with ratios and intervals is made by
//
//	go run ./cmd/table
//
// Which questions it answers is chosen with --set: core, sharded, hop, latency,
// shards, busy, scaling, idle, peers, or all. Ordinary benchmarks of the same
// workloads run with go test -bench. The module is its own so that nothing that
// only a comparison needs gets into the requirements of the bus; it uses the bus's
// public API alone. The other libraries are in the module bench/peers, which the
// table builds when it is asked for them.
//
// # Workloads
//
// A message is 64 bytes, each stage holds 1024, a producer waits while a stage
// is full, and the time runs from the first send until all is handled and the
// system is closed.
//
//	W1     1 stage, 1 producer, no-op handler
//	W2     1 stage, 8 producers, concurrency 2
//	W3     3 stages, 8 producers, concurrency 2 each
//	W3mix  W3 with a choice of three stages for the second visit, 1 % of the
//	       messages failing once, two headers and a completion callback
//	W3r    W3 with 64 keys, each in order, and another key at every hop
//	W3all  W3 with a deadline on each message, three priority classes, retry
//	       policies and shedders, none of which has to do anything
//	W4     1 producer, 4 subscribers: a message is 4 deliveries
//	W5     64 keys, each in order, 8 producers, 1 µs of CPU in the handler
//	W5n    W5 with a no-op handler
//	W5h    W5 with half of the messages on one key; W5h80 with 80 %
//	W6     32 producers, concurrency 256, the handler sleeps 1 ms
//	L...   3 stages at a given rate: each message has its time, and the delay
//	       counts from there, also when the system was held up; the first fifth
//	       of a run is left out
//	W3busy W3 while another process takes one processor
//	idle   3 stages that nobody publishes to
//
// # Systems
//
//	chan      buffered channels of 64-byte values, a goroutine for each consumer
//	chan-b32  channels of recycled slices of 32 messages
//	direct    producers call the handlers themselves, with keys under a lock for each
//	publish   Stage.Publish
//	handle    Producer.Publish, a handle for each producer
//	batch     Producer.Begin(32) and Batch.Publish
//	sharded-* the three forms in sharded mode; sharded-handle-8 with 8 shards
//	*-exact   the three forms with exact timing and a deadline on each envelope
//
// # What is compared with what
//
// Channels copy the 64 bytes in and out. The bus moves an envelope whose
// payload points to 64 bytes in a ring of the producer, so it moves these bytes
// and its envelope. To know when a place of the ring is free costs the bus's
// side of the comparison an atomic exchange for each message where consumers
// run in parallel, and next to nothing where there is one; the channels' side
// counts in plain variables. Both sides prove that each message was handled
// once and, with keys, in order; the bus's account must balance as well.
//
// Beside the 1024 that wait, each handler of the bus holds a claim of up to 128, and
// in W4 the topic has 1024 places before those of the subscribers. In sharded mode a
// concurrency of 2 is one handler a shard: with more than two processors that is
// more than the others have.
//
// Keys are numbers for the rivals and texts for the bus, which hashes them. Both
// are dealt out evenly: the texts are chosen so that each shard has as many. With
// few keys that are not, the fullest shard sets the rate, as in W5h.
//
// # How to read it
//
// A ratio is taken between two measurements of the same round, and the median
// over the rounds is shown with its bootstrap interval, widened to that of the sign test
// so that it has at least 95 % with six rounds or more. Absolute rates differ
// from hour to hour on shared machines by more than a fifth; ratios much less.
// Only the word of the verdict looks at the whole interval: superior from 1.3,
// non-inferior from 0.95.
package bench
