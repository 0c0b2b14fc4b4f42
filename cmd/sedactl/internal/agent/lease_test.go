package agent

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

// Answers take time, so that a third of the lease is not quite over at the look after a renewal.
func TestTheShortestLeaseOutlastsALookThatFails(t *testing.T) {
	t.Parallel()
	const every = 10 * time.Second
	for failing := range 3 {
		synctest.Test(t, func(t *testing.T) {
			p := newPlant(t, 4, busyFor(service))
			begin := time.Now()
			p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				look := int(time.Since(begin) / every)
				time.Sleep(time.Duration(look+1) * time.Millisecond)
				if look == failing+1 {
					w.WriteHeader(http.StatusBadGateway)
					return
				}
				p.api.ServeHTTP(w, r)
			})
			a := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 4, Max: 4})
			a.Policy.Every.Duration, a.Policy.Lease.Duration = every, 3*every
			p.run(a, 6*every+time.Second, constant(1))
			assert.Zero(t, p.api.Expiries(), "look %d failed", failing+1)
		})
	}
}
