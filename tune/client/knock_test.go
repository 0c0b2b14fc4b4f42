package client_test

import (
	"context"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

// serveAwake is serve for a handler that is not to see the read before each write.
func serveAwake(t *testing.T, h http.Handler, cfg client.Config) (*client.Client, *http.Server) {
	t.Helper()
	return serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/me" {
			h.ServeHTTP(w, r)
		}
	}), cfg)
}

func TestAFrozenProgramFindsNoWriteThatWasGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a, thaw := newAPI(t, b, tune.Options{}), make(chan struct{})
		c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			<-thaw
			a.ServeHTTP(w, r)
		}), client.Config{})
		_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
		close(thaw)
		synctest.Wait()
		s, _ := b.Lookup("parse")
		require.Equal(t, 1, s.Config().Concurrency)
		require.ErrorIs(t, err, client.ErrUnreachable)
		require.ErrorIs(t, err, client.ErrNotSent)
	})
}

// A shedder in front of the API may refuse the read and admit the write. A gateway's timeout tells of a frozen program.
func TestARefusalOfTheReadIsAnAnswer(t *testing.T) {
	for code, sent := range map[int]bool{
		http.StatusForbidden: true, http.StatusBadGateway: true, http.StatusServiceUnavailable: true, http.StatusGatewayTimeout: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			mux := http.NewServeMux()
			mux.Handle("/", newAPI(t, newBus(t), tune.Options{}))
			mux.Handle("/v1/me", status(code))
			c, _ := serve(t, mux, client.Config{})
			_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
			require.Equal(t, sent, err == nil, "%d: %v", code, err)
		})
	}
}

// The first request of the method is done, but its answer is lost, and the program restarts.
func TestAWriteGoesToOneRunOfTheProgram(t *testing.T) {
	for _, lost := range []string{http.MethodPatch, http.MethodGet} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			before, after := newAPI(t, newBus(t), tune.Options{}), newAPI(t, b, tune.Options{})
			var restarted atomic.Bool
			c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case restarted.Load():
					after.ServeHTTP(w, r)
				case r.Method == lost:
					before.ServeHTTP(httptest.NewRecorder(), r)
					restarted.Store(true)
					w.WriteHeader(http.StatusGatewayTimeout)
				default:
					before.ServeHTTP(w, r)
				}
			}), client.Config{})
			_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
			s, _ := b.Lookup("parse")
			if lost == http.MethodGet {
				require.NoError(t, err)
				require.Equal(t, 4, s.Config().Concurrency, "the run before has not had it")
				return
			}
			require.Equal(t, 1, s.Config().Concurrency)
			require.ErrorIs(t, err, client.ErrUnreachable)
			require.NotErrorIs(t, err, client.ErrNotSent)
			require.ErrorContains(t, err, "has restarted")
		})
	}
}

func TestTheReadBeforeAWriteTakesNoneOfItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(9 * time.Second)
			a.ServeHTTP(w, r)
		}), client.Config{Timeout: 10 * time.Second})
		defer time.Sleep(time.Minute) // for handlers that were given up
		_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
		require.NoError(t, err)
	})
}

func TestAWriteThatIsCalledOffBeforeItsRepetitionSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var sent atomic.Bool
		c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPatch {
				sent.Store(true)
				w.WriteHeader(http.StatusBadGateway)
			} else if sent.Load() {
				cancel()
				<-r.Context().Done()
			}
		}), client.Config{})
		_, err := c.Write(ctx, "stages/parse", 0, person(`{"concurrency":4}`))
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, client.ErrNotSent)
	})
}

// One address leads to two replicas, and the answer to the first write that is done is lost.
func TestTwoReplicasDoNotBothApplyAWrite(t *testing.T) {
	for route := range 1 << 6 { // a bit for each request says where it goes
		for _, loses := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				buses := []*bus.Bus{newBus(t), newBus(t)}
				replicas := []http.Handler{newAPI(t, buses[0], tune.Options{}), newAPI(t, buses[1], tune.Options{})}
				applied := func() (n int) {
					for _, b := range buses {
						if s, _ := b.Lookup("parse"); s.Config().Concurrency == 4 {
							n++
						}
					}
					return n
				}
				var requests atomic.Int32
				c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					before, answer := applied(), httptest.NewRecorder()
					replicas[route>>(requests.Add(1)-1)&1].ServeHTTP(answer, r)
					if loses && before == 0 && applied() == 1 {
						w.WriteHeader(http.StatusBadGateway)
						return
					}
					maps.Copy(w.Header(), answer.Header())
					w.WriteHeader(answer.Code)
					_, _ = answer.Body.WriteTo(w)
				}), client.Config{})
				_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
				require.Equal(t, 1, applied(), "route %06b: %v", route, err)
				if err != nil {
					require.True(t, loses, "route %06b: %v", route, err)
					require.ErrorIs(t, err, client.ErrUnreachable)
					require.NotErrorIs(t, err, client.ErrNotSent)
				}
			})
		}
	}
}

func TestARedirectToALoginIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, http.RedirectHandler("https://login.example/", http.StatusFound), client.Config{})
		_, err := c.Stages(t.Context())
		require.ErrorIs(t, err, client.ErrNotAPI)
		require.ErrorContains(t, err, "may want a login")
	})
}

// A balancer of connections keeps each at its replica, so the one that is kept for writes may never lead to the right one.
func TestAWriteFindsTheReplicaOfAnEventOnAnotherConnection(t *testing.T) {
	buses := []*bus.Bus{newBus(t), newBus(t), newBus(t)}
	var servers []*httptest.Server
	for _, b := range buses {
		srv := httptest.NewServer(newAPI(t, b, tune.Options{}))
		defer srv.Close()
		servers = append(servers, srv)
	}
	var dials atomic.Int32
	c, err := client.New(client.Config{Dial: func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", servers[int(dials.Add(1)-1)%len(servers)].Listener.Addr().String())
	}})
	require.NoError(t, err)
	defer c.Close()
	var start string
	for e, err := range c.Events(t.Context(), "") {
		require.NoError(t, err)
		start = e.Start
		break
	}

	_, err = c.Write(client.OnlyAt(t.Context(), start), "stages/parse", 0, person(`{"concurrency":4}`))
	require.NoError(t, err)
	_, err = c.Write(client.OnlyAt(t.Context(), "gone"), "stages/parse", 0, person(`{"concurrency":4}`))
	require.ErrorIs(t, err, client.ErrOtherRun)
	for i, b := range buses {
		s, _ := b.Lookup("parse")
		require.Equal(t, i == 0, s.Config().Concurrency == 4, "replica %d", i)
	}
}
