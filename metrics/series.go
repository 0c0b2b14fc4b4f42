package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/sedabus/seda/reason"
)

// sample is a counter or a gauge that is ready to be written. It points to its
// labels, which are made once and never changed.
type sample struct {
	desc    *prometheus.Desc
	labels  []*dto.LabelPair
	value   float64
	counter bool
}

// Desc is for [prometheus.Metric].
func (s *sample) Desc() *prometheus.Desc { return s.desc }

// Write points to the labels and the value.
func (s *sample) Write(out *dto.Metric) error {
	out.Label = s.labels
	if s.counter {
		out.Counter = &dto.Counter{Value: &s.value}
	} else {
		out.Gauge = &dto.Gauge{Value: &s.value}
	}
	return nil
}

// series are the labels of one stage, or of the bus, alone and with each reason.
// They are in the order of their names: bus, class or reason, stage; and the slices are
// full, because a registerer that adds labels appends.
type series struct {
	plain   []*dto.LabelPair
	reasons [reason.Count][]*dto.LabelPair
	classes [][]*dto.LabelPair
}

// class returns the labels of the i-th priority class, which is asked for after those before it.
func (s *series) class(i int, name string) []*dto.LabelPair {
	if i == len(s.classes) {
		s.classes = append(s.classes, []*dto.LabelPair{s.plain[0], pair("class", name), s.plain[1]})
	}
	return s.classes[i]
}

func pair(name, value string) *dto.LabelPair { return &dto.LabelPair{Name: &name, Value: &value} }

// newSeries returns the labels of a stage, or with "" of the bus. why are the
// pairs of the reasons.
func newSeries(of *dto.LabelPair, stage string, why *[reason.Count]*dto.LabelPair) *series {
	s := &series{plain: []*dto.LabelPair{of}}
	var behind []*dto.LabelPair
	if stage != "" {
		behind = []*dto.LabelPair{pair("stage", stage)}
		s.plain = []*dto.LabelPair{of, behind[0]}
	}
	for i, r := range why {
		s.reasons[i] = slices.Clip(append([]*dto.LabelPair{of, r}, behind...))
	}
	return s
}
