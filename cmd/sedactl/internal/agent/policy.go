// Package agent holds the concurrency of stages to a policy, through the tuning
// API alone: from a sidecar, or from anywhere else.
package agent

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/sedabus/seda/internal/names"
)

// Duration is written as in Go, such as 1m30s.
type Duration struct{ time.Duration }

// UnmarshalYAML reads a duration.
func (d *Duration) UnmarshalYAML(n *yaml.Node) (err error) {
	if d.Duration, err = time.ParseDuration(n.Value); err != nil {
		return mistyped(n, "a duration with its unit, such as 1m30s")
	}
	return nil
}

// Whole is a number of handlers. As an int the parser would make 1 of 1.5.
type Whole int

// UnmarshalYAML reads a whole number.
func (w *Whole) UnmarshalYAML(n *yaml.Node) error {
	v, err := strconv.ParseInt(n.Value, 10, 32)
	if err != nil {
		return mistyped(n, "a whole number")
	}
	*w = Whole(v)
	return nil
}

// mistyped is one of the faults that the parser collects.
func mistyped(n *yaml.Node, want string) error {
	text := fmt.Sprintf("line %d: must be %s", n.Line, want)
	if n.Kind == yaml.ScalarNode {
		text += ", not " + strconv.Quote(n.Value)
	}
	return &yaml.TypeError{Errors: []string{text}}
}

// Policy is a file of what to hold to. Zero fields are set by [Policy.Complete].
type Policy struct {
	// Every is the time between two looks; default 5s, 1s to 1m.
	Every Duration `yaml:"every"`
	// Lease is how long the settings outlive the agent; default 30s, at least
	// three looks, at most 24h.
	Lease Duration `yaml:"lease"`
	// OnExpiry says what a setting is after that: "revert" (default) to the
	// program's own value, or "keep".
	OnExpiry string           `yaml:"on_expiry"`
	Stages   map[string]Stage `yaml:"stages"`
}

// Stage is the policy of one stage. One of the first three is its target.
type Stage struct {
	// Utilisation is the share of the handlers that should be busy, 0.05 to 0.95.
	// It cannot see work that is refused.
	Utilisation float64 `yaml:"utilisation"`
	// OfferedLoad is the work that arrives, refused or not, for each handler, 0.05
	// to 0.95: at 0.8 they would be busy for 80 % of the time with all of it.
	OfferedLoad float64 `yaml:"offered_load"`
	// Wait is the mean time in the queue to stay below.
	Wait Duration `yaml:"wait"`

	Min Whole `yaml:"min"` // default 1
	Max Whole `yaml:"max"` // required
	// Step bounds a single change; default a doubling up and a half down. A number
	// outside Min and Max is brought inside at once.
	Step Whole `yaml:"step"`
	// UpAfter and DownAfter are how long more handlers must be needed, or fewer do,
	// before that is done; default 0s and 1m, at most 1h.
	UpAfter   Duration `yaml:"up_after"`
	DownAfter Duration `yaml:"down_after"`
	// Tolerance is the share by which the number may be wrong without a change;
	// default 0.1, at most 0.5. It does not cover an overload.
	Tolerance float64 `yaml:"tolerance"`
}

// Complete sets the defaults and returns all that is wrong with the policy.
func (p *Policy) Complete() error {
	var errs []error
	fault := func(bad bool, field string, v any, bound string) {
		if bad {
			errs = append(errs, fmt.Errorf("%s is %v: must be %s", field, v, bound))
		}
	}
	setDefault(&p.Every, 5*time.Second)
	setDefault(&p.Lease, max(30*time.Second, 3*p.Every.Duration))
	if p.OnExpiry == "" {
		p.OnExpiry = "revert"
	}
	fault(p.Every.Duration < time.Second || p.Every.Duration > time.Minute, "every", p.Every, "from 1s to 1m")
	fault(p.Lease.Duration < 3*p.Every.Duration || p.Lease.Duration > 24*time.Hour, "lease", p.Lease, "from three times every to 24h")
	fault(p.OnExpiry != "revert" && p.OnExpiry != "keep", "on_expiry", p.OnExpiry, "revert or keep")
	fault(len(p.Stages) == 0, "stages", "empty", "at least one")
	for _, name := range slices.Sorted(maps.Keys(p.Stages)) {
		if err := names.Check(name); err != nil {
			errs = append(errs, fmt.Errorf("stages: %w", err))
		}
		s := p.Stages[name]
		s.complete(func(bad bool, field string, v any, bound string) { fault(bad, "stages."+name+"."+field, v, bound) })
		p.Stages[name] = s
	}
	return errors.Join(errs...)
}

// WrittenZeros returns the fields of a policy's file that are written as 0 and cannot be that.
// [Policy.Complete] would take them for left out, and set a default that nobody has asked for.
func WrittenZeros(file []byte) error {
	var p struct {
		Every, Lease *Duration
		Stages       map[string]struct {
			Min       *Whole
			DownAfter *Duration `yaml:"down_after"`
			Tolerance *float64
		}
	}
	if err := yaml.Unmarshal(file, &p); err != nil {
		return err
	}
	errs := []error{notZero("every", p.Every), notZero("lease", p.Lease)}
	for _, name := range slices.Sorted(maps.Keys(p.Stages)) {
		s, of := p.Stages[name], "stages."+name+"."
		errs = append(errs, notZero(of+"min", s.Min), notZero(of+"down_after", s.DownAfter), notZero(of+"tolerance", s.Tolerance))
	}
	return errors.Join(errs...)
}

func notZero[T comparable](field string, written *T) error {
	var zero T
	if written == nil || *written != zero {
		return nil
	}
	return fmt.Errorf("%s is 0: must be more, or be left out for its default", field)
}

func setDefault(d *Duration, v time.Duration) {
	if d.Duration == 0 {
		d.Duration = v
	}
}

func (s *Stage) complete(fault func(bad bool, field string, v any, bound string)) {
	setDefault(&s.DownAfter, time.Minute)
	if s.Min == 0 {
		s.Min = 1
	}
	if s.Tolerance == 0 {
		s.Tolerance = 0.1
	}
	targets := 0
	for _, t := range []struct {
		field string
		v     float64
	}{{"utilisation", s.Utilisation}, {"offered_load", s.OfferedLoad}} {
		if t.v != 0 {
			targets++
			fault(!(t.v >= 0.05 && t.v <= 0.95), t.field, t.v, "from 0.05 to 0.95")
		}
	}
	if s.Wait.Duration != 0 {
		targets++
		fault(s.Wait.Duration < time.Microsecond || s.Wait.Duration > time.Hour, "wait", s.Wait, "from 1µs to 1h")
	}
	fault(targets == 0, "target", "missing", "one of utilisation, offered_load and wait")
	fault(targets > 1, "target", fmt.Sprintf("given %d times", targets), "only one of utilisation, offered_load and wait")
	fault(s.Min < 1, "min", s.Min, "1 or more")
	fault(s.Max == 0, "max", "missing", "given: it protects what the handlers call")
	fault(s.Max != 0 && s.Max < s.Min, "max", s.Max, "at least min")
	fault(s.Step < 0, "step", s.Step, "0 (default) or more")
	fault(s.UpAfter.Duration < 0 || s.UpAfter.Duration > time.Hour, "up_after", s.UpAfter, "from 0s to 1h")
	fault(s.DownAfter.Duration < time.Second || s.DownAfter.Duration > time.Hour, "down_after", s.DownAfter, "from 1s to 1h")
	fault(!(s.Tolerance > 0 && s.Tolerance <= 0.5), "tolerance", s.Tolerance, "above 0, at most 0.5")
}
