package main

import (
	"io"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Without a shedder the queue grows until each request gets its worker just before its deadline. Then all fail,
// and the calls that are cut short make the load look so small that no pods are added.
func TestALastingOverloadIsServedAndShown(t *testing.T) {
	const workers, load = 8, 40
	offered := regexp.MustCompile(`(?m)^seda_stage_offered_load\S* (.*)$`)
	for _, hold := range []time.Duration{time.Second, 4 * time.Second} {
		t.Run(hold.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o, err := parseFlags([]string{"--request-timeout", "20s"}, io.Discard)
				require.NoError(t, err)
				s, err := newService(o, io.Discard, io.Discard)
				require.NoError(t, err)
				require.NoError(t, s.bus.Start())
				var served atomic.Int64
				var all sync.WaitGroup
				var scrape string
				for range 3 { // the last counts
					served.Store(0)
					for range 30 * time.Second * load / hold {
						all.Go(func() {
							if ask(s, t.Context(), http.MethodGet, "/work?hold="+hold.String(), "").Code == http.StatusOK {
								served.Add(1)
							}
						})
						time.Sleep(hold / load)
					}
					scrape = ask(s, t.Context(), http.MethodGet, "/metrics", "").Body.String()
				}
				n := served.Load()
				all.Wait()
				finish(t, s)
				shown, err := strconv.ParseFloat(offered.FindStringSubmatch(scrape)[1], 64)
				require.NoError(t, err)
				require.InEpsilon(t, workers*30/hold.Seconds(), n, .1)
				require.InEpsilon(t, load, shown, .1)
			})
		})
	}
}
