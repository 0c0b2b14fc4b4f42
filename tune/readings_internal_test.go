package tune

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Two who ask at once have both readings made at once, and the one that begins first may come to the stage last.
func TestCountersDoNotGoBackWhereReadingsOverlap(t *testing.T) {
	for name, overlap := range map[string]func(r *readings, s *bus.Stage, own *shared[bus.StageStats], publish func()){
		"that of the stage within that of the bus": func(r *readings, s *bus.Stage, own *shared[bus.StageStats], publish func()) {
			<-r.whole.ask(r, func(dst *reading) {
				time.Sleep(time.Millisecond)
				<-own.ask(r, s.ReadStats)
				publish()
				r.bus.ReadStats(&dst.Stats)
			})
		},
		"that of the stage after that of the bus": func(r *readings, s *bus.Stage, own *shared[bus.StageStats], publish func()) {
			r.look(func(*reading) {})
			time.Sleep(time.Millisecond)
			publish()
			<-own.ask(r, s.ReadStats)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "parse", bus.StageConfig{}, nil)
				bustest.Start(t, b)
				a, err := New(b, Options{})
				require.NoError(t, err)
				defer a.Close()
				r, own := &a.readings, new(shared[bus.StageStats])
				r.stages.Store(s, own)
				time.Sleep(time.Second)
				overlap(r, s, own, func() { _ = s.TryPublish(&bus.Envelope{}) }) // the last count shows it
				var seen []uint64
				one := func() { r.lookAt(s, func(st *bus.StageStats) { seen = append(seen, st.Accepted) }) }
				one()
				r.look(func(all *reading) { seen = append(seen, all.Stages[0].Accepted) })
				for range 2 * readingLasts / time.Millisecond { // each of the two grows old
					one()
					time.Sleep(time.Millisecond)
				}
				require.IsNonDecreasing(t, seen)
				require.EqualValues(t, 1, seen[len(seen)-1])
			})
		})
	}
}
