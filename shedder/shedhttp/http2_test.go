package shedhttp_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/shedhttp"
)

const uploads = 40

// The warning about HTTP/2 in the package's documentation is true, and its settings help.
func TestBodiesThatWaitOnOneHTTP2Connection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		assert.Less(t, uploaded(t, nil), uploads, "the default window has room now: revise the warning")
	})
	synctest.Test(t, func(t *testing.T) {
		assert.Equal(t, uploads, uploaded(t, &http.HTTP2Config{
			MaxConcurrentStreams:          50,
			MaxReceiveBufferPerStream:     64 << 10,
			MaxReceiveBufferPerConnection: 50 * 64 << 10,
		}))
	})
}

// uploaded sends half a second's work over one connection, and returns how much is done in a minute.
func uploaded(t *testing.T, c *http.HTTP2Config) int {
	t.Helper()
	s, err := shedder.New(shedder.Config{Concurrency: 4})
	require.NoError(t, err)
	m, err := shedhttp.New(shedhttp.Config{Shedder: s})
	require.NoError(t, err)
	var h2 http.Protocols
	h2.SetUnencryptedHTTP2(true)
	var done atomic.Int64
	srv := &http.Server{Protocols: &h2, HTTP2: c, ReadHeaderTimeout: time.Hour}
	srv.Handler = m.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err == nil {
			time.Sleep(50 * time.Millisecond)
			done.Add(1)
		}
	}))
	l := pipes.Listen()
	var all sync.WaitGroup
	all.Go(func() { _ = srv.Serve(l) })
	client := &http.Client{Transport: &http.Transport{
		Protocols:   &h2,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return l.Dial(ctx) },
	}}
	body := make([]byte, 256<<10)
	for range uploads {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://pipe/", bytes.NewReader(body))
		require.NoError(t, err)
		all.Go(func() {
			if res, err := client.Do(r); err == nil {
				_ = res.Body.Close()
			}
		})
		time.Sleep(time.Millisecond)
	}
	time.Sleep(time.Minute)
	n := int(done.Load())
	require.NoError(t, srv.Close())
	all.Wait()
	time.Sleep(time.Minute)
	assert.Zero(t, s.State(s.Now()).Promises.Outstanding)
	return n
}
