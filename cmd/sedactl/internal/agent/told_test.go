package agent

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

// Both names default to the user's, and a new policy is tried beside the one in force.
func TestADryRunIsNoTwin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		dry := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 20, Max: 20})
		dry.DryRun = true
		defer dry.Client.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
		defer cancel()
		var both sync.WaitGroup
		both.Go(func() { assert.NoError(t, dry.Run(ctx)) })
		time.Sleep(time.Second)
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Min: 10, Max: 10}), 12*time.Second, constant(1))
		both.Wait()
		assert.Equal(t, 10, p.stage.Config().Concurrency)
	})
}

// Behind a forwarded port, a program that is down has its connections reset or closed, by chance, and each has a port of its own.
func TestAnOutageIsToldOnceForEachOfItsCauses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, begin := newPlant(t, 4, busyFor(service)), time.Now()
		a := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 4, Max: 4})
		var port atomic.Int64
		var err error
		a.Client, err = client.New(client.Config{Attempts: 1, Dial: func(ctx context.Context) (net.Conn, error) {
			switch n := port.Add(1); {
			case time.Since(begin) > 27*time.Second:
				return p.net.Dial(ctx)
			case n%2 == 0:
				return nil, io.EOF
			default:
				return nil, fmt.Errorf("read tcp 127.0.0.1:%d->127.0.0.1:7030: connection reset by peer", 40000+n)
			}
		}})
		require.NoError(t, err)
		p.run(a, 32*time.Second, constant(1))
		require.Len(t, p.events, 3)
		assert.Contains(t, p.events[0].Text, ":40001->")
		assert.Contains(t, p.events[1].Text, "EOF")
		assert.Equal(t, "goes on", p.events[2].Text)
	})
}

// The last line would else say that all is well, of an agent that changes nothing.
func TestItDoesNotSayThatItGoesOnWhileItCannotWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, begin := newPlant(t, 4, busyFor(service)), time.Now()
		readOnly, err := tune.New(p.bus, tune.Options{})
		require.NoError(t, err)
		defer readOnly.Close()
		p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch d := time.Since(begin); {
			case d > 12*time.Second:
				p.api.ServeHTTP(w, r)
			case d > 2*time.Second && d < 7*time.Second:
				w.WriteHeader(http.StatusBadGateway)
			default:
				readOnly.ServeHTTP(w, r)
			}
		})
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Min: 4, Max: 4}), 17*time.Second, constant(1))
		require.Len(t, p.events, 4)
		assert.Equal(t, "can read again, and will say when it can write", p.events[2].Text)
		assert.Equal(t, "goes on", p.events[3].Text)
	})
}

func TestARefusalIsToldWithWhatToMend(t *testing.T) {
	t.Parallel()
	token := filepath.Join(t.TempDir(), "token")
	for want, spoil := range map[string]func(*plant, *Agent) error{
		"outside the bounds that the program allows; concurrency 4: must be at most 2": func(_ *plant, a *Agent) error {
			a.Policy.Stages["work"] = Stage{OfferedLoad: 0.8, Min: 4, Max: 4}
			return a.Policy.Complete()
		},
		"actor " + strings.Repeat("a", 64) + ": required, at most 128 bytes": func(_ *plant, a *Agent) error {
			a.Name = strings.Repeat("a", 129)
			return nil
		},
		"--token-file: open " + token: func(p *plant, a *Agent) (err error) {
			if err := os.WriteFile(token, []byte("one-that-is-gone-later"), 0o600); err != nil {
				return err
			}
			if a.Client, err = client.New(client.Config{Dial: p.net.Dial, TokenFile: token}); err != nil {
				return err
			}
			return os.Remove(token)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPlant(t, 3, busyFor(service))
			bounded, err := tune.New(p.bus, tune.Options{Open: true, Bounds: map[string]tune.Bound{"concurrency": {Max: 2}}})
			require.NoError(t, err)
			defer bounded.Close()
			p.handler = bounded
			a := p.agent("agent", Stage{OfferedLoad: 0.8, Max: 4})
			require.NoError(t, spoil(p, a))
			p.run(a, time.Second, constant(1))
			require.Len(t, p.events, 1)
			assert.Contains(t, p.events[0].Text, want)
		})
	}
}
