package metrics

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/sedabus/seda/bus"
)

// bounds are the upper bounds of the classic histograms; with +Inf they are 12
// buckets.
//
//nolint:gochecknoglobals // the table of buckets
var bounds = [...]float64{.0001, .0005, .001, .005, .01, .05, .1, .5, 1, 5, 30}

// The native histograms have eight buckets for each power of two: each is 9 %
// wide. Their bounds are powers of 2^(1/8) seconds.
const perOctave = 8

//nolint:gochecknoglobals // shared by all histograms, which need pointers
var (
	schema    = int32(3) // log2 of perOctave
	threshold = 1e-9     // what takes less than a nanosecond is zero
)

// histogram is a metric that is ready to be written.
type histogram struct {
	desc   *prometheus.Desc
	labels []*dto.LabelPair
	dto    dto.Histogram

	count, zero uint64
	sum         float64
	upTo        [len(bounds)]uint64
	buckets     [len(bounds)]dto.Bucket
}

// Desc is for [prometheus.Metric].
func (h *histogram) Desc() *prometheus.Desc { return h.desc }

// Write hands out what fill has made.
func (h *histogram) Write(out *dto.Metric) error {
	out.Label, out.Histogram = h.labels, &h.dto
	return nil
}

// fill takes the buckets of the bus, which are at most 1/16 wide, over into
// ours: one that straddles a bound counts above it.
func (h *histogram) fill(t *bus.Timing, classic bool) {
	h.count, h.sum = t.Count(), t.Seconds()
	d := &h.dto
	d.SampleCount, d.SampleSum = &h.count, &h.sum
	d.Schema, d.ZeroThreshold, d.ZeroCount = &schema, &threshold, &h.zero
	var below uint64
	var native spans
	at := 0
	for longest, n := range t.Buckets {
		secs := longest.Seconds()
		for ; at < len(bounds) && secs > bounds[at]; at++ {
			h.upTo[at] = below
		}
		below += n
		if longest == 0 {
			h.zero = n
		} else {
			native.add(int32(math.Ceil(math.Log2(secs)*perOctave)), int64(n))
		}
	}
	for ; at < len(bounds); at++ {
		h.upTo[at] = below
	}
	d.PositiveSpan, d.PositiveDelta = native.end()
	if !classic {
		return
	}
	d.Bucket = make([]*dto.Bucket, len(bounds))
	for i := range h.buckets {
		h.buckets[i].CumulativeCount, h.buckets[i].UpperBound = &h.upTo[i], &bounds[i]
		d.Bucket[i] = &h.buckets[i]
	}
}

// spans writes the buckets of a native histogram down: runs of neighbours, and
// for each bucket by how much its count differs from the one before.
type spans struct {
	list   []*dto.BucketSpan
	deltas []int64
	next   int32 // index behind the last bucket
	n      int64 // count of the last bucket
}

// gap is how many empty buckets are written rather than a new span begun.
const gap = 2

// add counts n in bucket i; i never falls.
func (s *spans) add(i int32, n int64) {
	switch {
	case s.list == nil:
		s.open(i)
	case i == s.next-1: // the same bucket
		s.n += n
		s.deltas[len(s.deltas)-1] += n
		return
	case i-s.next > gap:
		s.open(i - s.next)
	default:
		for ; s.next < i; s.next++ {
			s.push(0)
		}
	}
	s.next = i + 1
	s.push(n)
}

func (s *spans) open(offset int32) {
	if s.list == nil {
		s.list, s.deltas = make([]*dto.BucketSpan, 0, 4), make([]int64, 0, 64)
	}
	one := &struct {
		dto.BucketSpan
		offset int32
		length uint32
	}{offset: offset}
	one.Offset, one.Length = &one.offset, &one.length
	s.list = append(s.list, &one.BucketSpan)
}

func (s *spans) push(n int64) {
	s.deltas = append(s.deltas, n-s.n)
	s.n = n
	*s.list[len(s.list)-1].Length++
}

// end returns what was written. An empty span marks an empty native histogram.
func (s *spans) end() ([]*dto.BucketSpan, []int64) {
	if s.list == nil {
		s.open(0)
	}
	return s.list, s.deltas
}
