package client_test

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

// net/http lets a dial go on when its request has ended.
func TestDialsThatHangDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		c, err := client.New(client.Config{Dial: func(ctx context.Context) (net.Conn, error) {
			dials.Add(1)
			defer dials.Add(-1)
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		require.NoError(t, err)
		defer c.Close()
		for range 10 {
			_, err := c.Stages(t.Context())
			require.ErrorIs(t, err, client.ErrUnreachable)
		}
		time.Sleep(time.Minute)
		require.Zero(t, dials.Load())
	})
}

// A tunnel may be slow to open, and live by the context of its dial.
func TestASlowDialServesTheNextAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ln := pipes.Listen()
		srv := &http.Server{Handler: newAPI(t, newBus(t), tune.Options{})}
		go func() { _ = srv.Serve(ln) }() // ends with Close
		defer func() { _ = srv.Close() }()
		var ended atomic.Bool
		c, err := client.New(client.Config{Dial: func(ctx context.Context) (net.Conn, error) {
			context.AfterFunc(ctx, func() { ended.Store(true) })
			time.Sleep(15 * time.Second)
			return ln.Dial(ctx)
		}})
		require.NoError(t, err)
		defer c.Close()
		_, err = c.Stages(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.False(t, ended.Load())
	})
}
