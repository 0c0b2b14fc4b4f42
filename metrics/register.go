package metrics

import (
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sedabus/seda/bus"
)

// Register creates and registers a collector for each bus: either all of them or none. If the
// registry already has a bus of the same name, it returns ErrRegistered, unless that bus is
// closed, in which case it is replaced. A nil bus returns ErrNoBus, and a nil reg
// ErrNoRegisterer: the global registry is used only if you pass it.
func Register(reg prometheus.Registerer, opts Options, buses ...*bus.Bus) error {
	if reg == nil {
		return ErrNoRegisterer
	}
	done := make([]*Collector, 0, len(buses))
	var replaced []*Collector
	for i, b := range buses {
		c, err := New(b, opts)
		if err == nil {
			err = register(reg, c, &replaced)
		}
		if err != nil {
			for _, c := range done {
				reg.Unregister(c)
			}
			for _, c := range replaced {
				if !slices.Contains(done, c) { // else it was not there before
					_ = reg.Register(c) // fails only where its place is taken again
				}
			}
			return fmt.Errorf("bus %d of %d: %w", i+1, len(buses), err)
		}
		done = append(done, c)
	}
	return nil
}

// register adds to replaced the collector of a closed bus that has to go for c.
func register(reg prometheus.Registerer, c *Collector, replaced *[]*Collector) error {
	err := reg.Register(c)
	taken, ok := errors.AsType[prometheus.AlreadyRegisteredError](err)
	if !ok {
		return err
	}
	if other, ours := taken.ExistingCollector.(*Collector); ours && other.ended() {
		reg.Unregister(other)
		*replaced = append(*replaced, other)
		if err = reg.Register(c); err == nil {
			return nil
		}
	}
	return fmt.Errorf("%w: %q; register each bus once and give each a Config.Name of its own", ErrRegistered, c.name)
}
