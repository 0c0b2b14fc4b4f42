package bus

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/sedabus/seda/internal/layout"
	"github.com/sedabus/seda/reason"
)

// CheckTune returns the settings that Tune would put into force, defaults filled
// in, and the error that it would return. It changes nothing.
func (s *Stage) CheckTune(change func(*StageConfig)) (StageConfig, error) {
	if change == nil {
		return StageConfig{}, fault(s.where(), "change", "nil", "must not be nil")
	}
	s.bus.tuning.Lock()
	defer s.bus.tuning.Unlock()
	old := s.Config()
	return s.planTune(&old, change)
}

// planTune returns what change makes of the settings in force, if that is
// allowed. The caller holds b.tuning.
func (s *Stage) planTune(old *StageConfig, change func(*StageConfig)) (StageConfig, error) {
	given := s.Config() // shares nothing with old
	change(&given)
	next := given // change may keep what it was given
	if !next.Pull && next.MaxOutstanding == old.MaxOutstanding {
		next.MaxOutstanding = 0 // it came with Pull, which is refused below
	}
	err := next.validate(s.name)
	next.anyShard = next.anyShard && next.Concurrency == old.Concurrency
	shardDefaults(&next, s.bus.Shards())
	next = next.withDefaults()
	if frozen := frozenDiff(old, &next).texts; len(frozen) > 0 {
		err = errors.Join(err, fmt.Errorf("%w: %s: %s: that cannot change while it lives", ErrConflict, s.where(), strings.Join(frozen, ", ")))
	}
	if err != nil {
		return next, err
	}
	if s.bus.state() >= stateClosed {
		return next, s.refusal(reason.Closed, nil)
	}
	return next, s.stateAllows(old, &next)
}

// stateAllows says whether what handlers keep in a Local can follow the change.
func (s *Stage) stateAllows(old, next *StageConfig) error {
	switch {
	case len(s.locals) == 0:
		return nil
	case s.parts() == nil:
		return s.serial(next, 0)
	case old.Concurrency == next.Concurrency:
		return nil
	}
	return s.mayMove(next, s.place.Load().layout)
}

// CheckTune returns the settings that Tune would put into force, defaults filled
// in, and the error that it would return. It changes nothing.
func (b *Bus) CheckTune(change func(*Config)) (Config, error) {
	if change == nil {
		return Config{}, fault("config", "change", "nil", "must not be nil")
	}
	b.tuning.Lock()
	defer b.tuning.Unlock()
	return b.planTune(change)
}

// planTune is Stage.planTune for the bus's settings.
func (b *Bus) planTune(change func(*Config)) (Config, error) {
	old := b.Config()
	next := old
	change(&next)
	next.autoShards = next.autoShards && next.Shards == old.Shards
	invalid := next.validate()
	next.setDefaults()
	if err := errors.Join(invalid, next.checkFrozen(&old)); err != nil {
		return next, err
	}
	if b.state() >= stateClosed {
		return next, fmt.Errorf("%w: bus %q cannot be changed any more", ErrClosed, b.cfg.Name)
	}
	if next.Shards == old.Shards {
		return next, nil
	}
	b.mu.Lock()
	err := b.endedLocked()
	b.mu.Unlock()
	if err == nil {
		_, _, err = planMoves(b.named(), layout.NewLayout(next.Shards))
	}
	return next, err
}

// checkFrozen refuses the changes of what is settled by New, all at once.
func (c *Config) checkFrozen(old *Config) (err error) {
	if (c.Shards == 0) != (old.Shards == 0) {
		err = fmt.Errorf("%w: bus %q: Shards cannot change from %d to %d while it lives: whether it has shards is settled by New",
			ErrConflict, old.Name, old.Shards, c.Shards)
	}
	if frozen := c.frozenChanges(old); len(frozen) > 0 {
		err = errors.Join(err, fmt.Errorf("%w: bus %q: %s cannot change while it lives: only MaxHandlers, DeadLetters and Shards can",
			ErrConflict, old.Name, strings.Join(frozen, ", ")))
	}
	return err
}

// frozenChanges names the settings in which c and o differ, of those that cannot change while a bus lives.
func (c *Config) frozenChanges(o *Config) (fields []string) {
	add := func(same bool, field string) {
		if !same {
			fields = append(fields, field)
		}
	}
	add(c.Name == o.Name, "Name")
	add(c.Grace == o.Grace, "Grace")
	add(sameFunc(c.Hooks.Drop, o.Hooks.Drop), "Hooks.Drop")
	add(sameFunc(c.Hooks.DeadLetter, o.Hooks.DeadLetter), "Hooks.DeadLetter")
	add(sameFunc(c.Hooks.Panic, o.Hooks.Panic), "Hooks.Panic")
	add(sameFunc(c.Hooks.State, o.Hooks.State), "Hooks.State")
	add(c.Logger == o.Logger || silent(c.Logger) && silent(o.Logger), "Logger")
	add(c.Stall == o.Stall, "Stall")
	add(sameFunc(c.Pin, o.Pin), "Pin")
	add(c.Journal == o.Journal, "Journal")
	add(c.Tracer == o.Tracer, "Tracer")
	add(c.ProfileLabels == o.ProfileLabels, "ProfileLabels")
	add(sameFunc(c.NewShedder, o.NewShedder), "NewShedder")
	return fields
}

// silent says whether l is as the default of Config.Logger, which is a new one each time.
func silent(l *slog.Logger) bool { return l.Handler() == slog.DiscardHandler }

// Phase returns the bus's life-cycle phase: "new", "running", "draining" or "closed".
func (b *Bus) Phase() string {
	switch b.state() {
	case stateNew:
		return "new"
	case stateRunning:
		return "running"
	case stateDraining:
		return "draining"
	}
	return "closed"
}
