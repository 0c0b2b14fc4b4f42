package cli

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

// The program keeps no changes of state for a reader that is away.
func TestWatchSaysWhenItHasNotSeenChangesOfState(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{Open: true})
		require.NoError(t, err)
		defer a.Close()
		var asked atomic.Int32
		ln, srv := pipes.Listen(), &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch asked.Add(1) {
			case 1:
				ctx, cancel := context.WithTimeout(r.Context(), 2500*time.Millisecond)
				defer cancel()
				a.ServeHTTP(w, r.WithContext(ctx))
			case 2:
				time.Sleep(5 * time.Second)
				w.WriteHeader(http.StatusBadGateway)
			default:
				a.ServeHTTP(w, r)
			}
		})}
		go func() { _ = srv.Serve(ln) }() // ends with the test
		defer func() { assert.NoError(t, srv.Close()) }()
		c, err := client.New(client.Config{Dial: ln.Dial})
		require.NoError(t, err)
		defer c.Close()
		var out, errs strings.Builder
		s := &session{env: &Env{Stdout: &out, Stderr: &errs}, client: c, form: formTable}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		require.Error(t, s.watch(ctx, "", false, 0))
		assert.Empty(t, out.String())
		assert.Equal(t, 1, strings.Count(errs.String(), "connected again"), errs.String())
		assert.Contains(t, errs.String(), "changes of state since "+stamp(began.Add(2*time.Second))+" may be missing")
		bustest.Drain(t, b)
	})
}

// The changes that it has printed are no longer in force, and nothing else would show that.
func TestWatchSaysThatTheProgramHasRestarted(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		var runs [2]http.Handler
		for i := range runs {
			a, err := tune.New(b, tune.Options{Open: true})
			require.NoError(t, err)
			defer a.Close()
			runs[i] = a
		}
		var asked atomic.Int32
		ln, srv := pipes.Listen(), &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithTimeout(r.Context(), 2500*time.Millisecond)
			defer cancel()
			runs[min(1, asked.Add(1)/3)].ServeHTTP(w, r.WithContext(ctx))
		})}
		go func() { _ = srv.Serve(ln) }() // ends with the test
		defer func() { assert.NoError(t, srv.Close()) }()
		c, err := client.New(client.Config{Dial: ln.Dial})
		require.NoError(t, err)
		defer c.Close()
		var errs strings.Builder
		s := &session{env: &Env{Stdout: io.Discard, Stderr: &errs}, client: c, form: formTable}
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		require.Error(t, s.watch(ctx, "", false, 0))
		assert.Greater(t, asked.Load(), int32(3))
		assert.Equal(t, 1, strings.Count(errs.String(), "the program has restarted"), errs.String())
	})
}

func TestWatchWaitsForAStreamToBecomeFree(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{Open: true})
		require.NoError(t, err)
		defer a.Close()
		ln, srv := pipes.Listen(), &http.Server{Handler: a}
		go func() { _ = srv.Serve(ln) }() // ends with the test
		defer func() { assert.NoError(t, srv.Close()) }()
		c, err := client.New(client.Config{Dial: ln.Dial})
		require.NoError(t, err)
		defer c.Close()
		others, leave := context.WithTimeout(t.Context(), 3*time.Second)
		defer leave()
		for range 64 {
			go a.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(others, http.MethodGet, "http://localhost/v1/events", nil)) // ends with others
		}
		synctest.Wait()
		var out, errs strings.Builder
		s := &session{env: &Env{Stdout: &out, Stderr: &errs}, client: c, form: formJSON}
		require.NoError(t, s.watch(t.Context(), "", true, 1))
		assert.Equal(t, "sedactl: at most 64 streams of events at a time; trying again\n", errs.String())
		assert.Contains(t, out.String(), `{"event":"stats"`)
	})
}
