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

// Config configures a Bus. The zero value is valid: a zero field means its documented
// default. If values are out of bounds, New returns one error that names each field, its
// value and the bound. Fields marked live can be changed with [Bus.Tune] while the bus
// runs.
type Config struct {
	// Name labels the bus in statistics and errors; default "bus". The rules for stage names
	// apply, see [Bus.Stage].
	Name string
	// MaxHandlers limits how many handlers run at once over all stages. Default 0 is no limit;
	// at most 1<<20. Pull consumers do not count. Live.
	//
	// Each stage has a reserved share of one handler, so that none is starved. When a handler
	// returns, the waiting stage with the fewest running handlers goes next. So a stage that
	// has become slow keeps only an equal part, or what the others do not use. With more busy
	// stages than handlers, each gets an equal part of the time (see Stall). Calls that never
	// return give nothing back, and may leave other stages only their one handler: set a
	// HandlerTimeout, or a Concurrency well below the limit.
	//
	// A reserved share is never lent to a stage that has a handler running, not even that of an
	// idle stage or a topic. So a limit equal to the number of stages runs one handler in each.
	//
	// A handler that waits in Publish or Call still counts. If handlers do that, allow at
	// least one per stage, or they may starve the stage that they wait for until its
	// HopTimeout. The bus cannot see handlers that wait for a lock which another handler holds
	// during a Call. If they use up the rest of the limit, for example after it was lowered,
	// all handlers are stuck until that Call's context ends (see HandlerTimeout) or the limit
	// is raised.
	MaxHandlers int
	// DeadLetters bounds the dead-letter store. Live.
	DeadLetters LetterBounds
	// Grace is how long Run waits for accepted work to finish; default 30 s. It also limits a
	// Shutdown without a deadline that is called from a handler, hook or callback.
	Grace time.Duration
	// Hooks report drops, dead letters, panics and changes of state; all are optional.
	Hooks Hooks
	// Logger receives changes of state, recovered panics, and the errors that
	// [Stats].JournalErrors counts; nil logs nothing. Handler errors, dead letters and other
	// events of single envelopes are never logged: use Hooks.
	//
	// Each kind of change is logged at most once per second and stage, and so are panics, with
	// the number of lines left out. If the newest change was left out, it is logged within a
	// second, so the last line shows the current state. Errors of the Journal get at most one
	// line per second. No work waits for that line, but the report of the state "closed" does.
	//
	// Other lines are written before the State or Panic hook is called, and waited for like that
	// hook. So a logger that blocks, as on a full pipe, holds up these hooks, a worker whose
	// handler has panicked, and the return of Start, Tune, SetShedding and calls that set or
	// lift a [Hold]; their change is already in force. Statistics do not wait for it, and
	// Shutdown waits only as long as for the State hook, but that can be beyond the end of its
	// context, even if all work is done. Publishing goes on, but a handler that keeps
	// panicking costs its stage one more worker each second. If the log's reader can stall, use
	// a slog.Handler that drops lines instead of waiting.
	Logger *slog.Logger
	// Shards turns on sharded mode, see docs/sharding.md. Default 0 is off, and AutoShards is
	// one shard for each of GOMAXPROCS; at most 1024.
	//
	// Each stage is split into that many parts, and a shard runs its parts of all stages in
	// turn, on one goroutine at a time. A stage without a Concurrency has one handler per
	// shard. A key belongs to one shard, and every stage handles its envelopes one at a time
	// and in order. Only a retry, or an envelope that waits for room in its next stage, can be
	// overtaken; StageConfig.Order prevents that too. A stage with Pull needs an Order anyway:
	// without one, several consumers may hold the same key at once.
	//
	// A handler that waits holds up its whole shard, unless its stage is Blocking. Waits
	// inside the bus are an exception (but not with Pin): while a handler or hook waits in a
	// method such as Publish or Call, or a stage waits for slow OnDone callbacks, the other
	// stages of the shard run concurrently, and when the wait ends they still finish what they
	// have begun. So data that handlers of different stages share needs a lock, even on one
	// shard.
	//
	// Live, but not from or to 0. A change keeps the order of each key, loses nothing, and
	// waits for no handlers except those of stages with a [Local]. After a change, a stage
	// starts no work until its pending calls to a [Cloner], or to the [Journal] for a hop, have
	// returned.
	Shards     int
	autoShards bool // it follows GOMAXPROCS
	// Stall is how long one handler may hold up its shard before AppendShards and the State
	// hook report the shard as stalled. Default 100 ms; at least 1 ms. Where stages share the
	// time of a shard or of MaxHandlers, no call is charged more than this.
	Stall time.Duration
	// Pin, if set, gives each shard its own OS thread and is called on that thread.
	// shard.BindTo returns a Pin that binds threads to processors. It needs Shards. Waking a
	// thread takes many times as long as waking a goroutine, which slows shards that are often
	// idle; see docs/sharding.md. The threads end with the bus.
	//
	// Only handlers in the shard's loop run on that thread; those of a Blocking stage never
	// do. If a stage's Concurrency is above the number of shards, or above 1 with InOrder, any
	// of its calls may run elsewhere, even when it is the only one.
	//
	// The first handler of a shard waits for Pin to return. Pin is called again on a new
	// thread if a handler has called runtime.Goexit, and calls for different shards may
	// overlap. If it returns an error or takes longer than Stall, the State hook is told
	// "unpinned". After an error the shard works all the same.
	Pin func(shard int) error
	// Journal records accepted envelopes and how they end; nil is none. Its type, and that of
	// Tracer, must be comparable, such as a pointer.
	Journal Journal
	// Tracer sees publishes and handler calls; nil is none.
	Tracer Tracer
	// ProfileLabels puts the labels bus and stage on the goroutines that run
	// handlers, so that profiles can be read by stage; see [runtime/pprof.Do]. They also
	// show in the stacks that a crash or /debug/pprof/goroutine?debug=2 prints.
	ProfileLabels bool
	// NewShedder creates the shedder of each stage that is registered without one;
	// shedder.Default is the usual choice. If it is nil or returns nil, the stage has none. It
	// is called with the registry of stages locked, so it must neither call the bus nor block:
	// SetShedding, Pause, package tune and Shutdown, whatever its context, wait for it.
	NewShedder func(stage string) *shedder.Shedder
}

// LetterBounds limits the dead-letter store. When any limit is reached, the oldest letters are
// evicted; LetterStats.Evicted counts them.
type LetterBounds struct {
	// MaxCount limits the number of letters; default 10,000, at most 1<<30.
	MaxCount int
	// MaxBytes limits the estimated total size of the letters; default 64 MiB. A letter counts
	// as 512 bytes plus the length of its texts and headers. The payload counts too if it is a
	// string or a []byte (named types included), or has a method Size() int. Any other payload,
	// such as a pointer to a struct, counts as nothing: if those are large, lower MaxCount.
	//
	// A letter that exceeds the limit by itself is evicted at once, and evicts no others. The
	// store copies the texts and headers, but not the payload or what Meta.Values refers to: a
	// payload that is cut from a large buffer keeps all of that in memory.
	MaxBytes int64
	// MaxAge is how long a letter is kept; default 0 is no limit.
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

// AutoShards is the value of Config.Shards that gives the bus as many shards as GOMAXPROCS. The
// bus follows a change of GOMAXPROCS within Config.Stall, provided that handlers are running.
// Pull consumers do not count for this, since their stages are not affected by a change of
// shards.
//
// The bus stops following when you set a number other than the current one or call
// [Config.FixShards]. It also stops if a change is refused, for example because a handler of a
// stage with a [Local] does not return in time. The State hook then gets "shards fixed", and
// AutoShards has to be set again.
//
// Go sets GOMAXPROCS from a container's CPU quota, rounded up and to at least 2. More shards
// than processors only make the parts of each stage smaller.
const AutoShards = -1

// ShardsFollow says whether Shards follows GOMAXPROCS, as [AutoShards] asks for.
func (c *Config) ShardsFollow() bool { return c.autoShards }

// FixShards stops Shards from following GOMAXPROCS, even if the number stays the same. Call
// it inside [Bus.Tune].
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
