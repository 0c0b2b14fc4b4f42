package peers

import (
	"github.com/sedabus/seda/bench/internal/load"
)

// Systems returns the peers by their names in the table.
func Systems() []load.System {
	return []load.System{
		{Name: "goroutine-bus", Open: supported(openGoroutineBus)},
		{Name: "watermill", Open: supported(openWatermill)},
		{Name: "pond", Open: supported(openPond)},
		{Name: "ants", Open: supported(openAnts)},
		{Name: "protoactor", Open: supported(openProtoactor)},
		{Name: "nats", Open: supported(openNATS)},
	}
}

// supported leaves out what most peers have no form for: keys, subscribers with
// queues of their own, and what a workload asks of the bus beyond moving messages.
func supported(open func(*load.Run) (load.Instance, error)) func(*load.Run) (load.Instance, error) {
	return func(r *load.Run) (load.Instance, error) {
		if s := r.Spec(); !s.Straight() || s.Keys > 0 || s.Subscribers > 1 {
			return nil, load.ErrUnsupported
		}
		return open(r)
	}
}

// stage is the handler of the i-th stage for messages that stay where the
// producer wrote them. It is safe for concurrent use where the workload is.
func handlerOf(r *load.Run, stage int) func(*load.Msg) {
	switch spec := r.Spec(); {
	case stage < spec.Stages-1:
		return load.Pass
	case spec.InOrder():
		return r.Consumer().Ref
	default:
		return r.Shared
	}
}

// line is a peer whose stages are functions that take a message.
type line struct {
	first func(*load.Msg) error
	close func() error
}

// Produce sends what a producer has.
func (l *line) Produce(src *load.Source) error {
	for m := src.NextRef(); m != nil; m = src.NextRef() {
		if err := l.first(m); err != nil {
			return err
		}
	}
	return nil
}

// Close waits until all is done.
func (l *line) Close() error { return l.close() }

// closeAll closes what was opened, the first stage first: a stage is closed when
// nothing comes from the one before it any more.
func closeAll(stages []func() error) func() error {
	return func() error {
		for _, stop := range stages {
			if err := stop(); err != nil {
				return err
			}
		}
		return nil
	}
}
