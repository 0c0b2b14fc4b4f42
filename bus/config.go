package bus

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/layout"
	"github.com/sedabus/seda/internal/names"
	"github.com/sedabus/seda/shedder"
)

// Config configures a Bus. The zero value is valid; every zero field means its
// documented default, and a value out of its bounds is an error of New that
// names field, value and bound, all faults at once.
type Config struct {
	// Name labels the bus in statistics and errors; default "bus". The same
	// alphabet as for stage names.
	Name string
	// MaxHandlers bounds the handlers that run at once over all stages; 0 is no
	// bound, at most 1<<20. Each stage keeps a reserved share of one, so that
	// none is starved by the others. When a handler returns, the stage that has fewest at work
	// of those that want more goes next: so a stage that has got slow keeps only what others
	// leave, or an equal part; with more busy stages than handlers, an equal part of their time (see Stall).
	// Pull consumers do not count. Live-tunable.
	// A handler that waits in Publish or Call does count: where handlers do that, allow at
	// least one for each stage, or they may keep all from the stage that they wait for, until its HopTimeout.
	// The bus does not see handlers that wait for a lock which is held over a Call. If these have the rest, as
	// after the bound was lowered, all stand until that Call's context ends (see HandlerTimeout) or the bound is raised.
	MaxHandlers int
	// DeadLetters bounds the dead-letter store. Live-tunable.
	DeadLetters LetterBounds
	// Grace is how long Run waits for a drain, and a Shutdown by a handler, hook or callback; default 30 s.
	Grace time.Duration
	// Hooks are called on changes; all fields are optional.
	Hooks Hooks
	// Logger gets changes of state and contained panics; nil is silent. Each kind
	// of change has one line a second and stage at most, and so have panics, with
	// the number of those left out. If that was the newest change, its line comes
	// within a second, so that the last line is what holds. Nothing is logged for
	// an envelope. A line is written before the State or Panic hook is called, and
	// waited for in the same way: a log that blocks, as on a full pipe, holds up Start, Tune,
	// SetShedding and holds once their change is in force, a worker whose handler has panicked, and these hooks.
	// Statistics do not wait for it, and Shutdown as for the State hook.
	Logger *slog.Logger
	// Shards turns sharded mode on: each stage is split into as many parts, and
	// what the parts of one shard handle they handle one after the other, on one
	// goroutine at a time. A key belongs to one shard, and in every stage it is
	// handled one at a time, in order but for retries and for what waits for room at
	// its next stage; an Order keeps that as well. 0 is off, AutoShards one
	// shard for each of GOMAXPROCS; at most 1024. A stage whose Concurrency is not
	// set has one handler a shard; handlers that wait for something hold up their
	// shard, unless the stage is marked Blocking. But while one, or a hook, waits in the bus,
	// as in Publish or Call, or a stage waits for slow OnDones, the other stages of its shard go on, beside each other, and
	// finish what they have in hand after the wait (not with Pin). So what the handlers
	// of different stages share needs a lock, even on one shard.
	// Live-tunable, but not from or to 0: a change keeps the order of each key, loses
	// nothing, and waits for no handler but those of a stage with a [Local]. But a stage starts nothing
	// after a change until the calls have returned that it was making to a [Cloner], or to the [Journal] for a hop.
	Shards     int
	autoShards bool // it follows GOMAXPROCS
	// Stall is for how long one handler may hold up its shard before the shard
	// counts as stalled, which AppendShards and the State hook tell. Default 100 ms,
	// 1 ms at least. Where stages share the time of a shard or of MaxHandlers, no call counts for longer.
	Stall time.Duration
	// Pin, if set, gives each shard a thread of its own, for the handlers that run in its
	// loop. Those of a Blocking stage never do. Where the Concurrency is above the number of
	// shards, or above 1 with InOrder, any call may run elsewhere, also the only one. Pin is
	// called on that thread before the first handler, which waits for it, and again on the next
	// thread if a handler has called runtime.Goexit; calls for different shards may overlap.
	// shard.BindTo returns one that binds threads to processors. After an error the shard
	// works all the same, and the State hook is told "unpinned", as it is when Pin takes longer than Stall. Threads end with the
	// bus. It needs Shards. To wake a thread takes many times as long as to wake a goroutine, which
	// shards that are often idle pay for; see docs/sharding.md.
	Pin func(shard int) error
	// Journal records accepted work and its ends; nil is none. Its type, and
	// that of Tracer, must be comparable, such as a pointer.
	Journal Journal
	// Tracer sees publishes and handler calls; nil is none.
	Tracer Tracer
	// ProfileLabels puts the labels bus and stage on the goroutines that run
	// handlers, so that profiles can be read by stage; see [runtime/pprof.Do].
	ProfileLabels bool
	// NewShedder makes the shedder of each stage that is registered without one
	// of its own; a nil result is none, and so is a nil NewShedder. It is called
	// with the registry locked and must neither call the bus nor block: SetShedding, Pause, package tune
	// and Shutdown, whatever its context, wait for it. See shedder.Default.
	NewShedder func(stage string) *shedder.Shedder
}

// LetterBounds bounds the dead-letter store; whichever bound is reached first
// evicts the oldest letters, which is counted.
type LetterBounds struct {
	// MaxCount is the number of letters; default 10,000, at most 1<<30.
	MaxCount int
	// MaxBytes bounds the estimated size of the letters: 512 bytes each, and
	// the lengths of texts and headers, and the payload's if it is a string or a
	// []byte, also of a named type, or has a method Size() int. A letter that is larger by itself is
	// evicted at once, and alone. Default 64 MiB.
	MaxBytes int64
	// MaxAge is how long a letter is kept; default 0, for ever.
	MaxAge time.Duration
}

const (
	defaultName      = "bus"
	defaultGrace     = 30 * time.Second
	defaultLetters   = 10_000
	defaultLetterMem = 64 << 20
	maxHandlersBound = 1 << 20
	maxShards        = layout.MaxShards
	maxDuration      = time.Duration(math.MaxInt64 / 4) // so that adding to the clock cannot overflow
)

func (c *Config) setDefaults() {
	if c.Name == "" {
		c.Name = defaultName
	}
	if c.Grace == 0 {
		c.Grace = defaultGrace
	}
	if c.DeadLetters.MaxCount == 0 {
		c.DeadLetters.MaxCount = defaultLetters
	}
	if c.DeadLetters.MaxBytes == 0 {
		c.DeadLetters.MaxBytes = defaultLetterMem
	}
	if c.Shards == AutoShards {
		c.Shards, c.autoShards = min(runtime.GOMAXPROCS(0), maxShards), true
	}
	setDefault(&c.Stall, defaultStall)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

func (c *Config) validate() error {
	const where = "config"
	if faults.On(faults.ConfigUnchecked) {
		return nil
	}
	var errs []error
	if c.Name != "" {
		if rule := names.Broken(c.Name); rule != "" {
			errs = append(errs, fault(where, "Name", names.Quote(c.Name), rule))
		}
	}
	errs = append(errs,
		checkInt(where, "MaxHandlers", c.MaxHandlers, maxHandlersBound),
		c.checkShards(where),
		checkInt(where, "DeadLetters.MaxCount", c.DeadLetters.MaxCount, 1<<30),
		checkDuration(where, "DeadLetters.MaxAge", c.DeadLetters.MaxAge),
		checkDuration(where, "Grace", c.Grace),
		checkDuration(where, "Stall", c.Stall),
		checkComparable(where, "Journal", c.Journal),
		checkComparable(where, "Tracer", c.Tracer),
	)
	if c.Stall > 0 && c.Stall < time.Millisecond {
		errs = append(errs, fault(where, "Stall", c.Stall, "must be 0 (default 100ms) or 1ms at least"))
	}
	if c.Pin != nil && c.Shards == 0 {
		errs = append(errs, fault(where, "Pin", "a function", "must be nil without Shards: only shards have threads"))
	}
	if c.DeadLetters.MaxBytes < 0 {
		errs = append(errs, fault(where, "DeadLetters.MaxBytes", c.DeadLetters.MaxBytes, "must be 0 (default) or more"))
	}
	return errors.Join(errs...)
}

// AutoShards lets a bus have as many shards as GOMAXPROCS says, and follow when that
// changes: within Config.Stall while handlers are at work. Pull consumers do not count, since
// their stages stay as they are at any change of the shards. Setting another
// number than the present one ends that, or [Config.FixShards]. So does a change that is refused, as for a
// handler of a stage with a [Local] that does not return in time: the State hook is told
// "shards fixed", and AutoShards has to be set again.
// Go sets GOMAXPROCS from the CPU quota of a container, rounded up and to 2 at least.
// More shards than processors only make the parts of each stage smaller.
const AutoShards = -1

// ShardsFollow says whether Shards follows GOMAXPROCS, as [AutoShards] asks for.
func (c *Config) ShardsFollow() bool { return c.autoShards }

// FixShards ends that, also if Shards is left as it is: for use in [Bus.Tune].
func (c *Config) FixShards() { c.autoShards = false }

func (c *Config) checkShards(where string) error {
	if c.Shards < AutoShards || c.Shards > maxShards {
		return fault(where, "Shards", c.Shards, fmt.Sprintf("must be AutoShards (%d), 0 (off) or up to %d", AutoShards, maxShards))
	}
	return nil
}

func checkInt(where, field string, v, most int) error {
	if v < 0 || v > most {
		return fault(where, field, v, rangeText(most))
	}
	return nil
}

func checkDuration(where, field string, d time.Duration) error {
	if d < 0 || d > maxDuration {
		return fault(where, field, d, "must be from 0 (default) to "+maxDuration.String())
	}
	return nil
}
