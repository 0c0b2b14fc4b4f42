package tune

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

func stageTable() []setting[bus.StageConfig] {
	type c = bus.StageConfig
	return []setting[c]{
		intOf("capacity", "envelopes", func(c *c) *int { return &c.Capacity }),
		concurrencyOf(),
		intOf("batch", "envelopes", func(c *c) *int { return &c.Batch }).zeroIs(adapts),
		intOf("egress_cap", "envelopes", func(c *c) *int { return &c.EgressCap }).zeroIs(theConcurrency),
		wordOf("full", func(c *c) *bus.FullPolicy { return &c.Full }, bus.Block, bus.Reject, bus.DropNewest, bus.DropOldest, bus.Credit),
		durationOf("hop_timeout", func(c *c) *time.Duration { return &c.HopTimeout }),
		handlerTimeoutOf(),
		intOf("max_waiters", "publishers", func(c *c) *int { return &c.MaxWaiters }),
		intOf("max_outstanding", "deliveries", func(c *c) *int { return &c.MaxOutstanding }).zeroIs("not in use"),
		durationOf("pull_lease", func(c *c) *time.Duration { return &c.Lease }).zeroIs(noLimit),
		attemptsOf(),
		retryKindOf(),
		durationOf("retry_base", func(c *c) *time.Duration { return &c.Retry.Base }).zeroIs("not in use"),
		durationOf("retry_cap", func(c *c) *time.Duration { return &c.Retry.Cap }).zeroIs("not in use"),
		numberOf("retry_factor", "", func(c *c) *float64 { return &c.Retry.Factor }).zeroIs("not in use"),
		durationOf("retry_max_elapsed", func(c *c) *time.Duration { return &c.Retry.MaxElapsed }).zeroIs(noLimit),
		wordOf("retry_jitter", func(c *c) *retry.Jitter { return &c.Retry.Jitter }, retry.NoJitter, retry.Full, retry.Equal, retry.Decorrelated),
		numberOf("retry_budget", "retries per delivery", func(c *c) *float64 { return &c.Retry.Budget }),
	}
}

func handlerTimeoutOf() setting[bus.StageConfig] {
	type c = bus.StageConfig
	s := durationOf("handler_timeout", func(c *c) *time.Duration { return &c.HandlerTimeout }).zeroIs(noLimit)
	s.remark = func(c *c) string {
		if c.Pull {
			return "a pull stage has no handlers: pull_lease bounds the time of its consumers"
		}
		return ofTopic(c)
	}
	return s
}

func attemptsOf() setting[bus.StageConfig] {
	s := intOf("retry_max_attempts", "attempts", func(c *bus.StageConfig) *int { return &c.Retry.MaxAttempts })
	s.remark = ofTopic
	return s
}

// ofTopic says of a setting for handlers that it does nothing, if c is a topic's.
func ofTopic(c *bus.StageConfig) string { return notByConcurrency(c.Delivery, bus.Unordered, false) }

// retryKindOf takes the defaults that a kind has filled in away with it: immediate
// refuses a base, so that else there would be no way back for who has named the kind alone.
func retryKindOf() setting[bus.StageConfig] {
	type c = bus.StageConfig
	s := wordOf(retryKind, func(c *c) *retry.Kind { return &c.Retry.Kind }, retry.Immediate, retry.Constant, retry.Exponential)
	set := s.set
	s.set = func(c *c, v value) error {
		was, p := c.Retry, &c.Retry
		if err := set(c, v); err != nil || p.Kind != retry.Immediate {
			return err
		}
		if was.Base == (retry.Policy{Kind: was.Kind, Cap: was.Cap}).WithDefaults().Base {
			p.Base = 0
		}
		if was.Cap == (retry.Policy{Kind: was.Kind, Base: was.Base}).WithDefaults().Cap {
			p.Cap = 0
		}
		if was.Kind != retry.Immediate && was.Factor == retry.DefaultFactor {
			p.Factor = 0
		}
		return nil
	}
	return s
}

func creditTable() []setting[bus.StageConfig] {
	type c = bus.StageConfig
	window := intOf("window", "credits", func(c *c) *int { return &c.Credit.Window }).zeroIs(adapts)
	window.remark = func(c *c) string {
		if c.Credit.Window <= c.Capacity {
			return ""
		}
		return fmt.Sprintf("it ends at the capacity of %d", c.Capacity)
	}
	return []setting[c]{
		window,
		numberOf("target_factor", "mean service times", func(c *c) *float64 { return &c.Credit.TargetFactor }),
		intOf("exclusive", "credits", func(c *c) *int { return &c.Credit.Exclusive }),
		durationOf("lease", func(c *c) *time.Duration { return &c.Credit.Lease }),
		intOf("hop_reserve", "credits", func(c *c) *int { return &c.Credit.HopReserve }).zeroIs("what a ring needs"),
	}
}

func busTable() []setting[busConfig] {
	type c = busConfig
	return []setting[c]{
		wordOf(killSwitch, func(c *c) *shedder.Mode { return &c.shedding }, shedder.On, shedder.Off),
		intOf("max_handlers", "handlers", func(c *c) *int { return &c.MaxHandlers }).zeroIs(noLimit),
		shardsOf(),
		intOf("letters_max_count", "letters", func(c *c) *int { return &c.DeadLetters.MaxCount }),
		bytesOf("letters_max_bytes", func(c *c) *int64 { return &c.DeadLetters.MaxBytes }),
		durationOf("letters_max_age", func(c *c) *time.Duration { return &c.DeadLetters.MaxAge }).zeroIs(noLimit),
	}
}

// shedderTable has the settings of the adaptive law only while that decides.
func shedderTable() []setting[shedder.Config] {
	type c = shedder.Config
	table := []setting[c]{
		wordOf(modeSetting, func(c *c) *shedder.Mode { return &c.Mode }, shedder.On, shedder.Observe, shedder.Off),
		intOf("floor_in_flight", "envelopes", func(c *c) *int { return &c.Guards.FloorInFlight }).zeroIs("none"),
		numberOf("floor_rate", "per second", func(c *c) *float64 { return &c.Guards.FloorRate }).zeroIs("none"),
		durationOf("max_target", func(c *c) *time.Duration { return &c.Guards.MaxTarget }).zeroIs(noLimit),
		numberOf("max_share", "share of requests, 0 to 1", func(c *c) *float64 { return &c.Guards.MaxShare }).zeroIs(noLimit),
		durationOf("baseline", func(c *c) *time.Duration { return &c.Guards.Baseline }).zeroIs(measured),
	}
	for _, s := range []setting[c]{
		numberOf("target_factor", "mean service times", func(c *c) *float64 { return &c.Adaptive.TargetFactor }),
		durationOf("min_target", func(c *c) *time.Duration { return &c.Adaptive.MinTarget }),
		numberOf("burst_factor", "mean service times", func(c *c) *float64 { return &c.Adaptive.BurstFactor }),
		intOf("floor_jobs", "envelopes", func(c *c) *int { return &c.Adaptive.FloorJobs }),
		intOf("burst_jobs", "envelopes", func(c *c) *int { return &c.Adaptive.BurstJobs }),
		durationOf("budget", func(c *c) *time.Duration { return &c.Adaptive.Budget }).zeroIs(noLimit),
	} {
		s.absent = func(c *c) bool { return c.Policy != nil }
		table = append(table, s)
	}
	return table
}

// shedderSettings shows what is in force for settings that were left at their default.
type shedderSettings struct{ *shedder.Shedder }

func (s shedderSettings) config() shedder.Config { return inForce(s.Config()) }

func (s shedderSettings) check(change func(*shedder.Config)) (shedder.Config, error) {
	c, err := s.CheckTune(change)
	return inForce(c), err
}

func inForce(c shedder.Config) shedder.Config {
	if law, err := shedder.NewAdaptive(c.Adaptive); err == nil {
		c.Adaptive = law.Config()
	}
	return c
}

// These go back to the embedder's value when their lease runs out, unless the write
// says otherwise: nobody forgets that shedding is off.
const (
	modeSetting = "mode"     // of a shedder
	killSwitch  = "shedding" // of the bus
)

// What 0 stands for where that may be more than every other value.
const (
	noLimit        = "no limit"
	adapts         = "adapts"
	measured       = "measured"
	theConcurrency = "the concurrency"
)

var unbounded = []string{noLimit, adapts, measured, theConcurrency} //nolint:gochecknoglobals // a constant

// ask is one setting of a write.
type ask struct {
	i   int
	v   value
	own bool // v is the embedder's value, whatever it is
}

// rows name the settings of a resource.
type rows interface {
	len() int
	row(i int) (name, unit string, k kind)
	// absent says that a row is no setting as things are now.
	absent(i int) bool
}

// resource is a set of settings that change together or not at all.
type resource interface {
	rows
	// values says what they mean: all there are of an enum, else nil, and what 0 stands
	// for, unless it is a number like others; and what the value alone does not
	// tell, or would not after asks, else "".
	values(i int, asks []ask) (words []string, zero, note string)
	read() []value
	// check returns all values as they would be in force.
	check(asks []ask) ([]value, error)
	// apply leaves alone what is no longer as in was, the values that asks were checked with.
	apply(asks []ask, was []value) error
}

type settings[C any] struct {
	table    []setting[C]
	config   func() C
	checkFor func(func(*C)) (C, error)
	tune     func(func(*C)) error
	shown    func(C) C // what config makes of that which tune hands out; nil is the same
}

func (s *settings[C]) len() int { return len(s.table) }

func (s *settings[C]) row(i int) (name, unit string, k kind) {
	return s.table[i].name, s.table[i].unit, s.table[i].kind
}

func (s *settings[C]) absent(i int) bool {
	if s.table[i].absent == nil {
		return false
	}
	c := s.config()
	return s.table[i].absent(&c)
}

func (s *settings[C]) values(i int, asks []ask) (words []string, zero, note string) {
	if s.table[i].remark != nil {
		c := s.config()
		var bad error // checked before
		s.change(asks, &bad)(&c)
		note = s.table[i].remark(&c)
	}
	return s.table[i].words, s.table[i].zero, note
}

func (s *settings[C]) of(c *C) []value {
	out := make([]value, len(s.table))
	for i := range s.table {
		out[i] = s.table[i].get(c)
	}
	return out
}

func (s *settings[C]) read() []value {
	c := s.config()
	return s.of(&c)
}

func (s *settings[C]) change(asks []ask, bad *error) func(*C) {
	return func(c *C) {
		for _, a := range asks {
			if err := s.table[a.i].set(c, a.v); err != nil && *bad == nil {
				*bad = fieldError{s.table[a.i].name, a.v.s, err}
			}
		}
	}
}

func (s *settings[C]) check(asks []ask) ([]value, error) {
	var bad error
	c, err := s.checkFor(s.change(asks, &bad))
	if bad != nil {
		return nil, bad
	}
	if err != nil {
		return nil, err
	}
	return s.of(&c), nil
}

// apply is called with what check has taken. What the embedder has set since then counts as set just after the
// write: overwritten, it would never be seen, and so not become the embedder's value.
func (s *settings[C]) apply(asks []ask, was []value) error {
	var bad error
	err := s.tune(func(c *C) {
		found := *c
		if s.shown != nil {
			found = s.shown(found)
		}
		s.change(slices.DeleteFunc(slices.Clone(asks), func(k ask) bool {
			v := s.table[k.i].get(&found)
			return v != was[k.i] && (v.s != follows || was[k.i].s != follows) // that moves by itself
		}), &bad)(c)
	})
	return cmp.Or(err, bad)
}

// isSetting says whether a key of Options.Bounds can match anything. Its stage may come later.
func isSetting(key string) bool {
	label, name, one := strings.Cut(key, ":")
	switch {
	case !one:
		return has(busTable(), key) || isOfStage("", key) || isOfStage(creditPart, key) || isOfStage(shedderPart, key)
	case label == "bus":
		return has(busTable(), name)
	}
	path, ok := strings.CutPrefix(label, "stages/")
	stage, part, _ := strings.Cut(path, "/")
	return ok && stage != "" && isOfStage(part, name)
}

func isOfStage(part, name string) bool {
	switch part {
	case "":
		return has(stageTable(), name)
	case creditPart:
		return has(creditTable(), name)
	case shedderPart:
		return has(shedderTable(), name)
	}
	return false
}

func has[C any](table []setting[C], name string) bool {
	return slices.ContainsFunc(table, func(s setting[C]) bool { return s.name == name })
}

// find returns the resource of that name, or nil.
func (a *API) find(name, part string) resource {
	if name == "" {
		b := busSettings{a.bus}
		return &settings[busConfig]{busTable(), b.config, b.check, b.tune, nil}
	}
	s, ok := a.bus.Lookup(name)
	if !ok {
		return nil
	}
	switch part {
	case "":
		return &settings[bus.StageConfig]{stageTable(), s.Config, s.CheckTune, s.Tune, nil}
	case creditPart:
		return &settings[bus.StageConfig]{creditTable(), s.Config, s.CheckTune, s.Tune, nil}
	}
	if sh := s.Shedder(); sh != nil {
		of := shedderSettings{sh}
		return &settings[shedder.Config]{shedderTable(), of.config, of.check, sh.Tune, inForce}
	}
	return nil
}
