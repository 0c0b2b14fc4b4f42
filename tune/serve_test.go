package tune_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/internal/socket"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestServe(t *testing.T) {
	b := newBus(t)
	for _, l := range []tune.Listen{{Address: "0.0.0.0:0"}, {Address: "[::]:0"}, {Network: "udp"}, {Network: "unix"}} {
		require.ErrorIs(t, tune.Serve(t.Context(), b, l, tune.Options{Open: true}, nil), tune.ErrInvalid, "%v", l)
	}
	require.ErrorIs(t, tune.Serve(t.Context(), b, tune.Listen{}, tune.Options{History: -1}, nil), tune.ErrInvalid)
	ctx, stop := context.WithCancel(t.Context())
	addr, done := make(chan string, 1), make(chan error, 1)
	go func() {
		done <- tune.Serve(ctx, b, tune.Listen{Address: "127.0.0.1:0"}, tune.Options{}, func(a net.Addr) { addr <- a.String() })
	}()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+<-addr+"/v1/stages", http.NoBody)
	require.NoError(t, err)
	res, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	require.Equal(t, 200, res.StatusCode)
	stop()
	require.NoError(t, <-done)
}

// One API at two addresses knows the owners of both; two APIs of one bus would not.
func TestServeAtSeveralAddresses(t *testing.T) {
	needUsersOfSockets(t)
	token := filepath.Join(t.TempDir(), "t")
	require.NoError(t, os.WriteFile(token, []byte("writer-0123456789"), 0o600))
	a := newAPI(t, newBus(t), tune.Options{
		Users: map[uint32]tune.Role{uint32(os.Getuid()): tune.Read}, Tokens: []tune.Token{{Name: "ops", Path: token, Role: tune.Write}},
	})
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 2)
	for _, l := range []tune.Listen{{Address: "127.0.0.1:0"}, {Network: "unix", Address: filepath.Join(t.TempDir(), "s")}} {
		ready := make(chan net.Addr, 1)
		go func() { done <- a.Serve(ctx, l, func(at net.Addr) { ready <- at }) }()
		at := <-ready
		web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, at.Network(), at.String())
		}}}
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/v1/stages", http.NoBody)
		require.NoError(t, err)
		res, err := web.Do(r)
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		require.Equal(t, map[string]int{"tcp": 401, "unix": 200}[at.Network()], res.StatusCode)
	}
	stop()
	require.NoError(t, <-done)
	require.NoError(t, <-done)
}

// A program that was killed leaves its socket behind, and must come up again all the same.
func TestASocketThatWasLeftIsReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	left, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	require.NoError(t, err)
	left.SetUnlinkOnClose(false)
	a := newAPI(t, newBus(t), tune.Options{})
	require.ErrorIs(t, a.Serve(t.Context(), tune.Listen{Network: "unix", Address: path}, nil), socket.ErrInUse, "it is in use")
	require.NoError(t, left.Close())
	require.FileExists(t, path)
	ctx, stop := context.WithCancel(t.Context())
	require.NoError(t, a.Serve(ctx, tune.Listen{Network: "unix", Address: path}, func(net.Addr) { stop() }))
	require.NoError(t, os.WriteFile(path, []byte("mine"), 0o600))
	require.ErrorIs(t, a.Serve(t.Context(), tune.Listen{Network: "unix", Address: path}, nil), socket.ErrInUse)
	require.FileExists(t, path, "no socket")
}

// open sends text and returns the client's end of the connection.
func open(t *testing.T, ln *pipes.Listener, text string) net.Conn {
	t.Helper()
	c, err := ln.Dial(t.Context())
	require.NoError(t, err)
	_, _ = io.WriteString(c, text)
	return c
}

const getEvents = "GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n"

// streamed skips the header of the answer and returns how to read its events.
func streamed(t *testing.T, c net.Conn) func() (event, error) {
	t.Helper()
	res, err := http.ReadResponse(bufio.NewReader(c), nil) //nolint:bodyclose // ends with the connection
	require.NoError(t, err)
	require.Equal(t, 200, res.StatusCode)
	lines := bufio.NewReader(res.Body)
	return func() (event, error) { return readEvent(lines) }
}

// served runs f in a bubble with a server that has the limits of Serve.
func served(t *testing.T, f func(t *testing.T, b *bus.Bus, a *tune.API, ln *pipes.Listener, stop func() error)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		ln := pipes.Listen()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- a.ServeOn(ctx, ln) }()
		f(t, b, a, ln, func() error { cancel(); return <-done })
	})
}

func TestStreamsOutliveTheTimeoutsAndEndWithTheServer(t *testing.T) {
	served(t, func(t *testing.T, _ *bus.Bus, _ *tune.API, ln *pipes.Listener, stop func() error) {
		c := open(t, ln, getEvents)
		next := streamed(t, c)
		start := time.Now()
		for i := range 120 {
			e, err := next()
			require.NoError(t, err)
			require.Equal(t, api.EventStats, e.name)
			require.Equal(t, time.Duration(i)*time.Second, time.Since(start))
		}
		ended := make(chan error, 1)
		go func() { ended <- stop() }()
		_, err := next()
		require.ErrorIs(t, err, io.EOF, "a whole answer, not a cut one")
		require.NoError(t, <-ended)
		require.Less(t, time.Since(start), 120*time.Second, "the shutdown did not wait")
	})
}

func TestWhoAsksForTheHeaderOfEventsTakesNoStream(t *testing.T) {
	served(t, func(t *testing.T, _ *bus.Bus, a *tune.API, ln *pipes.Listener, stop func() error) {
		c := open(t, ln, "HEAD /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\nGET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
		in := bufio.NewReader(c)
		for _, method := range []string{http.MethodHead, http.MethodGet} {
			require.NoError(t, c.SetReadDeadline(time.Now().Add(time.Minute)))
			res, err := http.ReadResponse(in, &http.Request{Method: method})
			require.NoError(t, err, "the connection is free for the next request")
			require.Equal(t, 200, res.StatusCode)
			require.NoError(t, res.Body.Close())
		}
		require.False(t, a.Gathers())
		require.NoError(t, stop())
	})
}

func TestStuckReadersHoldNobodyUp(t *testing.T) {
	served(t, func(t *testing.T, _ *bus.Bus, a *tune.API, ln *pipes.Listener, stop func() error) {
		stuck := make([]net.Conn, 63)
		for i := range stuck {
			stuck[i] = open(t, ln, getEvents) // and never reads
		}
		next := streamed(t, open(t, ln, getEvents))
		synctest.Wait()
		problemOf(t, do(a, "GET", "/v1/events", ""), 429, api.TooMany)
		start := time.Now()
		for i := range 12 {
			require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", fmt.Sprintf(`{"capacity":%d}`, i+5), "")).Code)
			for range 3 { // the statistics, the state and the change of this second
				_, err := next()
				require.NoError(t, err)
			}
			require.Equal(t, time.Duration(i)*time.Second, time.Since(start))
			time.Sleep(time.Second)
		}
		require.Equal(t, 200, do(a, "GET", "/v1/events", "").Code, "those that stalled were cut")
		_, err := io.ReadAll(stuck[0])
		require.NoError(t, err)
		require.NoError(t, stop())
	})
}

func TestB068_SlowConnectionsAreCutAndHoldNobodyUp(t *testing.T) {
	served(t, func(t *testing.T, _ *bus.Bus, _ *tune.API, ln *pipes.Listener, stop func() error) {
		start := time.Now()
		slow := make([]net.Conn, 1000)
		for i := range slow {
			slow[i] = open(t, ln, "GET /v1/stages HTTP/1.1\r\nHost: localhost\r\n")
		}
		for left := len(slow); left > 0; {
			asked := time.Now()
			res, err := http.ReadResponse(bufio.NewReader(open(t, ln, "GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")), nil)
			require.NoError(t, err)
			require.NoError(t, res.Body.Close())
			require.Equal(t, 200, res.StatusCode)
			require.Zero(t, time.Since(asked), "nobody else waits")
			time.Sleep(time.Second)
			left = 0
			for _, c := range slow {
				if _, err := io.WriteString(c, "X-A: b\r\n"); err == nil {
					left++
				}
			}
			require.LessOrEqual(t, time.Since(start), 6*time.Second, "%d are left", left)
		}
		require.GreaterOrEqual(t, time.Since(start), 5*time.Second)
		require.NoError(t, stop())
	})
}

// needUsersOfSockets skips the test where they are not known, once it has seen that the error says so.
func needUsersOfSockets(t *testing.T) {
	t.Helper()
	if runtime.GOOS != "linux" {
		_, err := tune.New(newBus(t), tune.Options{Users: map[uint32]tune.Role{0: tune.Read}})
		require.ErrorContains(t, err, "known on Linux only")
		t.Skip(err)
	}
}

func TestTheUserOfASocketIsKnownBehindTLS(t *testing.T) {
	needUsersOfSockets(t)
	ln, err := socket.Listen(t.Context(), "unix", filepath.Join(t.TempDir(), "s"))
	require.NoError(t, err)
	var d net.Dialer
	c, err := d.DialContext(t.Context(), "unix", ln.Addr().String())
	require.NoError(t, err)
	a, err := tune.New(newBus(t), tune.Options{Users: map[uint32]tune.Role{uint32(os.Getuid()): tune.Read}})
	require.NoError(t, err)
	defer a.Close()
	ctx, w := tune.PeerContext(t.Context(), tls.Server(c, nil)), httptest.NewRecorder() // both ends are this user's
	a.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "http://localhost/v1/me", http.NoBody))
	require.Contains(t, w.Body.String(), fmt.Sprintf(`"name":"uid:%d"`, os.Getuid()))
	require.NoError(t, c.Close())
	require.NoError(t, ln.Close())
}

func TestAUserOfTheSocketHasARole(t *testing.T) {
	needUsersOfSockets(t)
	b := newBus(t)
	uid, gid := uint32(os.Getuid()), uint32(os.Getgid())
	for name, c := range map[string]struct {
		o     tune.Options
		codes [2]int // of a reading and a write
	}{
		"user reads":    {tune.Options{Users: map[uint32]tune.Role{uid: tune.Read}}, [2]int{200, 403}},
		"group writes":  {tune.Options{Users: map[uint32]tune.Role{uid: tune.Read}, Groups: map[uint32]tune.Role{gid: tune.Write}}, [2]int{200, 200}},
		"somebody else": {tune.Options{Users: map[uint32]tune.Role{uid + 1: tune.Write}}, [2]int{401, 401}},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "s")
			ctx, stop := context.WithCancel(t.Context())
			ready, done := make(chan net.Addr, 1), make(chan error, 1)
			go func() {
				done <- tune.Serve(ctx, b, tune.Listen{Network: "unix", Address: path}, c.o, func(a net.Addr) { ready <- a })
			}()
			<-ready
			web := &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				var d net.Dialer
				return d.DialContext(ctx, "unix", path)
			}}}
			defer web.CloseIdleConnections()
			for i, body := range []string{"", write("ann", `{"batch":5}`, "")} {
				r, err := http.NewRequestWithContext(ctx, []string{"GET", "PATCH"}[i], "http://localhost/v1/stages/parse", strings.NewReader(body))
				require.NoError(t, err)
				r.Header.Set("Content-Type", api.TypeJSON)
				res, err := web.Do(r)
				require.NoError(t, err)
				require.NoError(t, res.Body.Close())
				require.Equal(t, c.codes[i], res.StatusCode)
			}
			stop()
			require.NoError(t, <-done)
		})
	}
	err := tune.Serve(t.Context(), b, tune.Listen{}, tune.Options{Users: map[uint32]tune.Role{uid: tune.Read}}, nil)
	require.ErrorIs(t, err, tune.ErrInvalid)
	require.ErrorContains(t, err, "alone need a unix socket")
}
