package shedder_test

import (
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

// subnormals returns the paths of such numbers in v, whose pointers it does not follow.
func subnormals(v reflect.Value, path string) (found []string) {
	switch v.Kind() {
	case reflect.Float64:
		if f := math.Abs(v.Float()); f > 0 && f < 0x1p-1022 {
			return []string{path}
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			found = append(found, subnormals(value, path+"."+field.Name)...)
		}
	case reflect.Array:
		for i := range v.Len() {
			found = append(found, subnormals(v.Index(i), path)...)
		}
	default:
	}
	return found
}

// What only decays comes to rest on a subnormal number, not on 0, and many processors take long to compute with one.
func TestAdaptiveForgetsOldTroubleAltogether(t *testing.T) {
	const workers, lot = 2, 8
	a, now := warmed(t, workers, ms, 100)
	serve := func(times int, service time.Duration, l shedder.Load) {
		for range times {
			now += lot * service
			d := done(now, service, l)
			d.N, d.Service, d.Squares, d.Allowed, d.Urgent = lot, lot*d.Service, lot*d.Squares, 10*ms, service
			a.Done(d)
		}
	}
	serve(3, ms, shedder.Load{Waiting: 1, Busy: 1, Concurrency: workers})
	serve(3, 100*ms, shedder.Load{Concurrency: workers})
	serve(100_000, ms, shedder.Load{Concurrency: workers})
	require.Empty(t, subnormals(reflect.ValueOf(a).Elem(), "Adaptive"))
}
