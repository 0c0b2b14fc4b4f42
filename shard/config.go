package shard

import (
	"errors"
	"fmt"
	"math/bits"
	"runtime"
	"slices"
	"time"
)

// Bounds and defaults of [Config].
const (
	perProc        = 4 // shards for each of GOMAXPROCS
	defaultMailbox = 1024
	maxMailbox     = 1 << 20
	defaultLane    = 256
	maxLane        = 1 << 16
	defaultTransit = 1 << 14
	maxTransit     = 1 << 24
	defaultSpread  = 16
	maxSpread      = 1 << 20
	maxSpin        = 1 << 20
	maxYield       = 1 << 12
	maxCPU         = 1023
	minStall       = time.Millisecond
	defaultStall   = 100 * time.Millisecond
)

// Config holds the settings of a [Runtime]. Only Handle is required.
//
// Handle, Turn and OnPanic are called by the shards' loops, one call at a time per shard. A
// panic in any function of Config is recovered. One in OnPanic or OnStall is neither counted
// nor reported, so to end the program from there, call os.Exit.
type Config[T any] struct {
	// Shards is the initial number of shards: 1 to [MaxShards]. 0 is four times the current
	// GOMAXPROCS, so that while a hot key keeps one shard busy, the other shards can use the
	// remaining processors. Later changes of GOMAXPROCS are not followed; see [Runtime.Resize].
	Shards int
	// Handle is called for every item; it is required. The item is valid only during the call.
	// A handler that blocks stops its shard. Items that other shards send to it then use up
	// Transit, which eventually stops all shards that send.
	Handle func(s *Shard[T], item *T)
	// Turn, if set, is called once in every turn of a shard's loop, for work that does not
	// arrive as items. While it returns true the shard does not go idle, and Close waits. After
	// it returns false, it is not called again until something else wakes the loop, such as a
	// push or an item of [Shard.After]. The first call may come before [New] has returned.
	Turn func(s *Shard[T]) (more bool)

	// Mailbox is how many items that were pushed without a [Producer] can wait in one shard: up
	// to 1048576; 0 is 1024. An item keeps its place while it is being handled.
	Mailbox int
	// Lane is how many items of one [Producer] can wait in one shard: a power of two up to
	// 65536; 0 is 256. The memory is allocated at the producer's first push to that shard.
	Lane int
	// Transit limits the items that handlers have sent and that are not handled yet, over all
	// shards: up to 16777216; 0 is 16384. At that limit, a shard stops taking items from
	// outside as soon as those of the current turn have sent something. At twice the limit,
	// [Shard.Send] refuses. Shards learn of each other's sends in steps, so that bound can be
	// exceeded by about 128 items for each shard. The first Send for each item is never refused
	// and comes on top: a shard's turn takes up to 64 items from each [Producer], and 256 others.
	Transit int
	// Spread is how many items without a key go to one shard before it is the next shard's
	// turn: up to 1048576; 0 is 16. It applies to a [Producer] and to [Shard.Send];
	// [Runtime.Push] picks a random shard for each item.
	Spread int

	// Idle is what a loop without work does.
	Idle Idle
	// Pin binds shards to threads and processors.
	Pin Pin

	// Stall is how long a shard may stay in handlers without returning to its loop before it
	// counts as stalled: 1ms or more. 0 is 100ms if OnStall is set, and otherwise turns the
	// check off.
	Stall time.Duration
	// OnStall is called when a shard stalls, and again each time the duration of the stall has
	// doubled. The calls are made one at a time, on a separate goroutine.
	OnStall func(Stall)
	// OnPanic is called for each call of Handle or Turn that panicked or ended its goroutine.
	// The item counts as handled, and the shard continues with the next one. Without OnPanic
	// such calls show only in [Counters]: nothing is logged, and Close returns no error.
	OnPanic func(Panic)
	// OnResize is called by [Runtime.Resize] while all shards are stopped, before the first
	// item is handled under the new layout. Use it to move per-shard state. An error or a panic
	// refuses the change. It must not push.
	OnResize func(from, to *Layout) error
}

// Idle says how long a loop without work keeps polling before it parks. The zero value parks at
// once, which is best in most programs: a polling loop takes a processor from goroutines that
// have work, and takes away the cache line that a producer is about to write. A parked shard
// uses no CPU, whatever is set here. In a testing/synctest bubble, time does not advance while
// a loop spins.
type Idle struct {
	Spin  int // polls without yielding the processor: up to 1048576
	Yield int // further polls, each after runtime.Gosched: up to 4096
}

// Pin binds loops to threads and processors. It is off by default, because it usually costs
// more than it gains. It pays off for loops that never park, on processors that nothing else
// uses.
//
// Measured on two processors (BenchmarkRoundTrip, BenchmarkPinned, medians of five):
//
//   - A push that wakes a parked loop, plus the answer, takes 10 to 15 µs with a thread per
//     loop and 1 µs without. With a hop to a second parked shard it takes 40 µs and 1.3 µs.
//   - A loaded pipeline loses nothing on 1 shard, and keeps 0.8 of its throughput across 2. On
//     8 shards it keeps 0.4 if items stay within their shard, and 0.25 if they cross shards.
type Pin struct {
	// Thread gives each loop a thread of its own (runtime.LockOSThread).
	Thread bool
	// CPUs, if not empty, lists the processors to which the shards are bound, round robin; it
	// implies Thread. [New] returns [ErrAffinity] on systems other than Linux, and if the
	// process may not use one of the processors.
	CPUs []int
}

// Stall is what OnStall gets.
type Stall struct {
	Shard int           // the stalled shard
	For   time.Duration // so far
	Note  int64         // what its handler last passed to [Shard.Note]
}

// Panic is what OnPanic gets.
type Panic struct {
	Shard  int
	Value  any    // what was passed to panic; nil after runtime.Goexit
	Stack  []byte // of the call that panicked; nil after runtime.Goexit
	Goexit bool   // the handler ended its goroutine
}

// Validate returns an error that lists every invalid field of c, with its value and bound. It
// matches [ErrInvalid].
func (c *Config[T]) Validate() error {
	var faults []error
	fault := func(format string, args ...any) {
		faults = append(faults, fmt.Errorf("%w: Config.%s", ErrInvalid, fmt.Sprintf(format, args...)))
	}
	within := func(name string, v, most int) {
		if v < 0 || v > most {
			fault("%s is %d: 0 to %d", name, v, most)
		}
	}
	if c.Handle == nil {
		fault("Handle is nil: a function")
	}
	within("Shards", c.Shards, MaxShards)
	within("Mailbox", c.Mailbox, maxMailbox)
	within("Lane", c.Lane, maxLane)
	if c.Lane > 0 && bits.OnesCount(uint(c.Lane)) != 1 {
		fault("Lane is %d: a power of two", c.Lane)
	}
	within("Transit", c.Transit, maxTransit)
	within("Spread", c.Spread, maxSpread)
	within("Idle.Spin", c.Idle.Spin, maxSpin)
	within("Idle.Yield", c.Idle.Yield, maxYield)
	for i, cpu := range c.Pin.CPUs {
		within(fmt.Sprintf("Pin.CPUs[%d]", i), cpu, maxCPU)
	}
	if c.Stall != 0 && c.Stall < minStall {
		fault("Stall is %v: 0, or %v or more", c.Stall, minStall)
	}
	return errors.Join(faults...)
}

// withDefaults returns a copy with the defaults filled in.
func (c *Config[T]) withDefaults() Config[T] {
	d := *c
	d.Pin.CPUs = slices.Clone(d.Pin.CPUs)
	for _, f := range []struct {
		field *int
		value int
	}{
		{&d.Shards, min(perProc*runtime.GOMAXPROCS(0), MaxShards)},
		{&d.Mailbox, defaultMailbox},
		{&d.Lane, defaultLane},
		{&d.Transit, defaultTransit},
		{&d.Spread, defaultSpread},
	} {
		if *f.field == 0 {
			*f.field = f.value
		}
	}
	if d.Stall == 0 && d.OnStall != nil {
		d.Stall = defaultStall
	}
	return d
}
