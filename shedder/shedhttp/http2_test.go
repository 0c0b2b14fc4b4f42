package shedhttp_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/shedhttp"
)

// h2bed is a server with one place, and a client that has one HTTP/2 connection to it.
type h2bed struct {
	t      *testing.T
	client *http.Client
}

// newH2Bed serves h behind a Middleware, and that behind outer unless it is nil.
// A request for /busy holds the place for a second.
func newH2Bed(t *testing.T, c shedhttp.Config, h http.HandlerFunc, outer func(http.Handler) http.Handler) *h2bed {
	t.Helper()
	s, err := shedder.New(shedder.Config{Policy: &script{}, Concurrency: 1})
	require.NoError(t, err)
	c.Shedder = s
	m, err := shedhttp.New(c)
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.Handle("/", h)
	mux.HandleFunc("/busy", func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) })
	var h2 http.Protocols
	h2.SetUnencryptedHTTP2(true)
	srv := &http.Server{Protocols: &h2, Handler: m.Wrap(mux), ReadHeaderTimeout: time.Hour}
	if outer != nil {
		srv.Handler = outer(srv.Handler)
	}
	l := pipes.Listen()
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(l) })
	t.Cleanup(func() {
		assert.NoError(t, srv.Close())
		serving.Wait()
		time.Sleep(time.Minute)
		assert.Zero(t, s.State(s.Now()).Promises.Outstanding)
	})
	return &h2bed{t, &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		Protocols:   &h2,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return l.Dial(ctx) },
	}}}
}

// occupy has the place taken for the next second.
func (b *h2bed) occupy() {
	go b.do(b.request("/busy", http.NoBody))
	synctest.Wait()
}

func (b *h2bed) request(path string, body io.Reader) *http.Request {
	r, err := http.NewRequestWithContext(b.t.Context(), http.MethodPost, "http://pipe"+path, body)
	assert.NoError(b.t, err)
	return r
}

func (b *h2bed) do(r *http.Request) answer {
	res, err := b.client.Do(r)
	if err != nil {
		return answer{err: err}
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	return answer{res.StatusCode, res.Header, string(body), err}
}

// endless returns a body that begins with "one", and goes on with what is written until the test ends.
func (b *h2bed) endless() (io.Reader, *io.PipeWriter) {
	r, w := io.Pipe()
	b.t.Cleanup(func() { _ = w.Close() })
	go func() { _, _ = io.WriteString(w, "one") }()
	return r, w
}

func noise(n int) []byte {
	p := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(p)
	return p
}

// expects answers 400 unless the body is a beginning of want.
func expects(want []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		got, err := io.ReadAll(r.Body)
		if err != nil || !bytes.Equal(got, want[:r.ContentLength]) {
			w.WriteHeader(http.StatusBadRequest)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// Together the bodies are several times the connection's window.
func TestWaitingBodiesDoNotStallAnHTTP2Connection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body := noise(256 << 10)
		b := newH2Bed(t, shedhttp.Config{}, expects(body), nil)
		b.occupy()
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() { assert.Equal(t, http.StatusOK, b.do(b.request("/", bytes.NewReader(body))).status) })
		}
		all.Wait()
	})
}

func TestABodyWithoutRoomIsRefusedAndLeavesItsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 100 << 10
		body := noise(4 << 20)
		b := newH2Bed(t, shedhttp.Config{MaxWaitingBytes: limit}, expects(body), nil)
		post := func(n int) answer { return b.do(b.request("/", bytes.NewReader(body[:n]))) }
		for range 3 {
			assert.Equal(t, http.StatusOK, post(len(body)).status, "it does not wait, and so has no limit")
			b.occupy()
			a := post(len(body))
			require.Equal(t, http.StatusServiceUnavailable, a.status)
			var p shedhttp.Problem
			require.NoError(t, json.Unmarshal([]byte(a.body), &p))
			assert.Equal(t, []string{"shed", "waiting_bytes"}, []string{p.Reason, p.Rule})
			assert.EqualValues(t, limit, p.Limit+p.Value, "what is free, and what it holds")
			assert.Contains(t, p.Detail, "more bytes than are left of MaxWaitingBytes")
			assert.Equal(t, "1", a.header.Get("Retry-After"))

			synctest.Wait()
			assert.Equal(t, http.StatusOK, post(limit/2).status)
		}
	})
}

func TestWithoutReadingAheadALargeBodyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body := noise(2 << 20)
		b := newH2Bed(t, shedhttp.Config{MaxWaitingBytes: 1, NoReadAhead: true}, expects(body), nil)
		b.occupy()
		assert.Equal(t, http.StatusOK, b.do(b.request("/", bytes.NewReader(body))).status)
	})
}

func TestLargeBodiesLeaveRoomForSmallerOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 256 << 10
		body := noise(limit)
		b := newH2Bed(t, shedhttp.Config{MaxWaitingBytes: limit}, expects(body), nil)
		b.occupy()
		var all sync.WaitGroup
		for _, c := range []struct{ kib, status int }{
			{256, 503}, {128, 200}, {128, 503}, {64, 200}, {32, 200}, {17, 503}, {16, 200}, {16, 200}, {16, 200},
		} {
			all.Go(func() {
				assert.Equal(t, c.status, b.do(b.request("/", bytes.NewReader(body[:c.kib<<10]))).status, "%d KiB", c.kib)
			})
			time.Sleep(10 * time.Millisecond)
		}
		all.Wait()
	})
}

func TestABodyThatItsHandlerIgnoresLeavesItsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newH2Bed(t, shedhttp.Config{MaxWaitingBytes: 200 << 10}, func(http.ResponseWriter, *http.Request) {}, nil)
		for range 3 {
			b.occupy()
			assert.Equal(t, http.StatusOK, b.do(b.request("/", bytes.NewReader(noise(100<<10)))).status)
		}
	})
}

func TestADialogueGoesOnAfterAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newH2Bed(t, shedhttp.Config{}, func(w http.ResponseWriter, r *http.Request) {
			assert.Equal(t, http.Header{"Sum": nil}, r.Trailer)
			for word := make([]byte, 3); ; {
				if _, err := io.ReadFull(r.Body, word); err != nil {
					assert.ErrorIs(t, err, io.EOF)
					break
				}
				_, _ = w.Write(word)
				assert.NoError(t, http.NewResponseController(w).Flush())
			}
			_, _ = io.WriteString(w, r.Trailer.Get("Sum"))
		}, nil)
		b.occupy()
		body, more := b.endless()
		r := b.request("/", body)
		r.Trailer = http.Header{"Sum": {"three"}}
		res, err := b.client.Do(r)
		require.NoError(t, err)
		defer func() { _ = res.Body.Close() }()
		for _, next := range []string{"two", "six"} { // each is sent only after the answer to the last
			_, err = io.ReadFull(res.Body, make([]byte, 3))
			require.NoError(t, err)
			_, err = io.WriteString(more, next)
			require.NoError(t, err)
		}
		require.NoError(t, more.Close())
		rest, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		assert.Equal(t, "sixthree", string(rest))
	})
}

func TestAnErrorThatWasReadAheadReachesTheHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newH2Bed(t, shedhttp.Config{}, func(w http.ResponseWriter, r *http.Request) {
			got, err := io.ReadAll(r.Body)
			assert.Equal(t, "four", string(got))
			assert.ErrorAs(t, err, new(*http.MaxBytesError))
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		}, func(h http.Handler) http.Handler { return http.MaxBytesHandler(h, 4) })
		b.occupy()
		assert.Equal(t, http.StatusRequestEntityTooLarge, b.do(b.request("/", strings.NewReader("fourteen"))).status)
	})
}

type panicking struct{ io.Closer }

func (panicking) Read([]byte) (int, error) { panic("broken") }

func TestAPanicWhileReadingAheadBecomesTheBodysError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newH2Bed(t, shedhttp.Config{}, func(w http.ResponseWriter, r *http.Request) {
			_, err := io.ReadAll(r.Body)
			_, _ = fmt.Fprint(w, err)
		}, func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				r.Body = panicking{r.Body}
				h.ServeHTTP(w, r)
			})
		})
		b.occupy()
		assert.Contains(t, b.do(b.request("/", strings.NewReader("one"))).body, "panicked: broken")
	})
}

// watchedBody says whether a Read is in progress. Unless it closes, Close does not end that.
type watchedBody struct {
	io.ReadCloser

	closes  bool
	reading sync.Mutex
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.reading.Lock()
	defer b.reading.Unlock()
	return b.ReadCloser.Read(p)
}

func (b *watchedBody) Close() error {
	if !b.closes {
		return nil
	}
	return b.ReadCloser.Close()
}

// So it is with the server's own body, which the handler gets whenever the request does not wait.
func TestABodyThatHasEndedStaysSoAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newH2Bed(t, shedhttp.Config{}, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(w, r.Body)
			assert.NoError(t, r.Body.Close())
			_, err := r.Body.Read(make([]byte, 1))
			assert.ErrorIs(t, err, io.EOF)
		}, nil)
		assert.Equal(t, "at once", b.do(b.request("/", strings.NewReader("at once"))).body)
		b.occupy()
		assert.Equal(t, "waited", b.do(b.request("/", strings.NewReader("waited"))).body)
	})
}

// Neither a deadline nor Close ends the read ahead here, and the client sends no more.
func TestAReadAfterCloseDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newH2Bed(t, shedhttp.Config{}, func(_ http.ResponseWriter, r *http.Request) {
			assert.NoError(t, r.Body.Close())
			_, err := r.Body.Read(make([]byte, 1))
			assert.ErrorIs(t, err, http.ErrBodyReadAfterClose)
		}, func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				r.Body = io.NopCloser(r.Body)
				h.ServeHTTP(struct{ http.ResponseWriter }{w}, r)
			})
		})
		b.occupy()
		body, more := b.endless()
		began := time.Now()
		time.AfterFunc(30*time.Second, func() { _ = more.Close() })
		assert.Equal(t, http.StatusOK, b.do(b.request("/", body)).status)
		assert.Less(t, time.Since(began), 2*time.Second)
	})
}

func TestNoReadOutlastsTheMiddlewareUnlessItCannotBeEnded(t *testing.T) {
	for _, closes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			b := newH2Bed(t, shedhttp.Config{}, func(http.ResponseWriter, *http.Request) {}, func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					body := &watchedBody{ReadCloser: r.Body, closes: closes}
					r.Body = body
					h.ServeHTTP(struct{ http.ResponseWriter }{w}, r) // which has no read deadline
					assert.True(t, body.reading.TryLock() || !closes, "the body is still being read")
				})
			})
			b.occupy()
			body, _ := b.endless()
			assert.Equal(t, http.StatusOK, b.do(b.request("/", body)).status)
		})
	}
}

// unsharedBody is like a gzip.Reader: its Close ends no Read, and must not be called during one.
type unsharedBody struct {
	io.Reader

	t     *testing.T
	inUse sync.Mutex
}

func (b *unsharedBody) Read(p []byte) (int, error) {
	b.inUse.Lock()
	defer b.inUse.Unlock()
	return b.Reader.Read(p)
}

func (b *unsharedBody) Close() error {
	if assert.True(b.t, b.inUse.TryLock(), "the body is still being read") {
		b.inUse.Unlock()
	}
	return nil
}

// The handler around may give its wrapper to the next request, as from a pool.
func TestAWrappedBodyIsNotClosedOrLeftDuringARead(t *testing.T) {
	for _, h := range []http.HandlerFunc{
		func(http.ResponseWriter, *http.Request) {},
		func(_ http.ResponseWriter, r *http.Request) { _ = r.Body.Close() },
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newH2Bed(t, shedhttp.Config{}, h, func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					body := &unsharedBody{Reader: r.Body, t: t}
					defer func() { _ = body.Close() }()
					r.Body = body
					h.ServeHTTP(w, r)
				})
			})
			b.occupy()
			body, _ := b.endless()
			assert.Equal(t, http.StatusOK, b.do(b.request("/", body)).status)
		})
	}
}

// Bytes that a handler has taken count no longer, so they must not be kept either.
func TestWhatAHandlerHasReadIsNotKept(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		const size = 16 << 20
		b := newH2Bed(t, shedhttp.Config{}, func(_ http.ResponseWriter, r *http.Request) {
			before := heap()
			_, err := io.CopyN(io.Discard, r.Body, size-1)
			assert.NoError(t, err)
			assert.Greater(t, before-heap(), int64(size/2))
		}, nil)
		b.occupy()
		body := io.LimitReader(rand.NewChaCha8([32]byte{}), size)
		assert.Equal(t, http.StatusOK, b.do(b.request("/", body)).status)
	})
}

// lingering is a body whose Read takes a while to return an error.
type lingering struct{ io.ReadCloser }

func (b lingering) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		time.Sleep(10 * time.Millisecond)
	}
	return n, err
}

// A timeout handler of one's own may pass on SetReadDeadline, which panics once the server has its answer.
func TestAHandlerAroundMayReturnFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		afterServer := func(http.ResponseWriter, *http.Request) { synctest.Wait() } // for the race detector
		b := newH2Bed(t, shedhttp.Config{}, afterServer, func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/busy" {
					h.ServeHTTP(w, r)
					return
				}
				late := r.WithContext(context.WithoutCancel(r.Context()))
				late.Body = lingering{r.Body}
				go assert.NotPanics(t, func() { h.ServeHTTP(unwrapping{httptest.NewRecorder(), w}, late) })
				time.Sleep(995 * time.Millisecond)
				w.WriteHeader(http.StatusGatewayTimeout)
			})
		})
		b.occupy()
		body, _ := b.endless()
		assert.Equal(t, http.StatusGatewayTimeout, b.do(b.request("/", body)).status)
		time.Sleep(time.Second)
	})
}

// unwrapping keeps writes from the server's ResponseWriter, but not what a ResponseController does.
type unwrapping struct {
	http.ResponseWriter

	servers http.ResponseWriter
}

func (w unwrapping) Unwrap() http.ResponseWriter { return w.servers }
