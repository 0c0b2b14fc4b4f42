package bus_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// The handlers together end one each millisecond, the journal one in each flush.
func TestASerialJournalIsUsedForWorkThatIsInTime(t *testing.T) {
	const ms, offers = time.Millisecond, 2000
	for name, c := range map[string]struct {
		handlers, lump     int
		flush, gap, within time.Duration // gap is between two offers, in the mean
		least              float64       // of what is offered, or of what the journal can do
	}{
		"a little slower than the handlers": {4, 1, 1800 * time.Microsecond, ms, 23 * ms, 0.95},
		"most handlers are free":            {32, 1, 4 * ms, 2 * ms, 72 * ms, 0.7},
		"bursts that fit":                   {32, 40, 1200 * time.Microsecond, 2 * ms, 132 * ms, 0.95},
	} {
		t.Run(name, func(t *testing.T) {
			var turn chan struct{}
			disk := acceptsTake(func() {
				turn <- struct{}{}
				time.Sleep(c.flush)
				<-turn
			})
			bustest.Run(t, bus.Config{Journal: disk}, func(t *testing.T, b *bus.Bus) {
				turn = make(chan struct{}, 1)
				s := newSleeper(t, b, "s", bus.StageConfig{Concurrency: c.handlers, Shedder: must(shedder.New(shedder.Config{}))}, 0)
				bustest.Start(t, b)
				var all sync.WaitGroup
				met, r := 0.0, rand.New(rand.NewPCG(1, 2))
				for k := range 2 * offers {
					if time.Sleep(time.Microsecond); k%c.lump == 0 {
						time.Sleep(c.gap * time.Duration(c.lump))
					}
					began := time.Now()
					e := bus.Envelope{Payload: nap{d: time.Duration((0.5 + r.Float64()) * float64(c.handlers) * float64(ms)), at: began}}
					e.SetDeadline(began.Add(c.within))
					e.OnDone = func(r bus.Result) {
						if k >= offers && r.End == bus.Completed && time.Since(began) <= c.within {
							met++
						}
					}
					all.Go(func() { _ = s.TryPublish(&e) }) // a refusal is no deadline met
				}
				all.Wait()
				bustest.Drain(t, b)
				require.Greater(t, met/offers*max(1, float64(c.flush)/float64(c.gap)), c.least)
			})
		})
	}
}
