package bus

import (
	"errors"
	"fmt"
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
	next := s.Config() // shares nothing with old
	change(&next)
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
		return next, fmt.Errorf("bus %q: %w", b.cfg.Name, ErrClosed)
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

// checkFrozen refuses a change of what is settled by New.
func (c *Config) checkFrozen(old *Config) error {
	if (c.Shards == 0) != (old.Shards == 0) {
		return fmt.Errorf("%w: bus %q: Shards cannot change from %d to %d while it lives: whether it has shards is settled by New",
			ErrConflict, old.Name, old.Shards, c.Shards)
	}
	if !c.sameFrozen(old) {
		return fmt.Errorf("%w: only MaxHandlers, DeadLetters and Shards can change while the bus lives", ErrConflict)
	}
	return nil
}

// sameFrozen says whether c and o agree in what cannot change while a bus lives.
func (c *Config) sameFrozen(o *Config) bool {
	return c.Name == o.Name && c.Grace == o.Grace && c.Stall == o.Stall && c.ProfileLabels == o.ProfileLabels &&
		c.Journal == o.Journal && c.Tracer == o.Tracer && c.Logger == o.Logger &&
		c.Hooks.same(&o.Hooks) && sameFunc(c.NewShedder, o.NewShedder) && sameFunc(c.Pin, o.Pin)
}

// Phase returns where the bus is in its life: "new", "running", "draining" or
// "closed".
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
