package shedhttp_test

import (
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder/shedhttp"
)

// port is an inner listener, together with the Listener in front of it.
type port struct {
	t       *testing.T
	front   *shedhttp.Listener
	backlog chan func() (net.Conn, error)
	conns   []*numbered
	passed  int
}

type numbered struct {
	net.Conn

	n      int
	closed atomic.Int32
}

func (c *numbered) Close() error {
	c.closed.Add(1)
	return nil
}

func (p *port) Accept() (net.Conn, error) {
	if next, ok := <-p.backlog; ok {
		return next()
	}
	return nil, net.ErrClosed
}

func (p *port) Close() error {
	close(p.backlog)
	return nil
}

func (*port) Addr() net.Addr { return &net.TCPAddr{} }

// newPort returns a port whose Listener has passed on connection 0, and so takes in what arrives.
func newPort(t *testing.T, c shedhttp.ListenerConfig) *port {
	t.Helper()
	p := &port{t: t, backlog: make(chan func() (net.Conn, error), 1000)}
	var err error
	p.front, err = shedhttp.NewListener(p, c)
	require.NoError(t, err)
	p.dial(1)
	require.Equal(t, []int{0}, p.accept(1))
	return p
}

func (p *port) dial(n int) {
	for range n {
		c := &numbered{n: len(p.conns)}
		p.conns = append(p.conns, c)
		p.backlog <- func() (net.Conn, error) { return c, nil }
	}
}

func (p *port) fail(err error) {
	var none net.Conn
	p.backlog <- func() (net.Conn, error) { return none, err }
}

// dialAndWait lets n connections arrive, and d pass in the bubble.
func (p *port) dialAndWait(n int, d time.Duration) {
	p.dial(n)
	synctest.Wait()
	time.Sleep(d)
}

func (p *port) accept(n int) (numbers []int) {
	p.t.Helper()
	for range n {
		c, err := p.front.Accept()
		require.NoError(p.t, err)
		require.Zero(p.t, c.(*numbered).closed.Load())
		numbers = append(numbers, c.(*numbered).n)
		p.passed++
	}
	return numbers
}

// refused returns the connections that were closed, and checks the account. It needs a bubble.
func (p *port) refused() (numbers []int) {
	p.t.Helper()
	synctest.Wait()
	for _, c := range p.conns {
		for range c.closed.Load() {
			numbers = append(numbers, c.n)
		}
	}
	want := shedhttp.ListenerStats{Passed: uint64(p.passed), Refused: uint64(len(numbers))}
	want.Waiting = len(p.conns) - p.passed - len(numbers)
	require.Equal(p.t, want, p.front.Stats())
	return numbers
}

func withPort(t *testing.T, c shedhttp.ListenerConfig, f func(t *testing.T, p *port)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := newPort(t, c)
		defer func() { assert.NoError(t, p.front.Close()) }()
		f(t, p)
	})
}

func TestABurstOfConnectionsIsWorkedOff(t *testing.T) {
	withPort(t, shedhttp.ListenerConfig{}, func(t *testing.T, p *port) {
		p.dialAndWait(4, 100*time.Millisecond)
		assert.Equal(t, []int{1, 2}, p.accept(2), "in order at first")
		p.dialAndWait(1, 4900*time.Millisecond)
		assert.Equal(t, []int{5, 4, 3}, p.accept(3), "then the newest first")
		p.dialAndWait(2, 100*time.Millisecond)
		assert.Equal(t, []int{6, 7}, p.accept(2), "the queue has been empty")
		assert.Empty(t, p.refused())
	})
}

func TestALastingQueueOfConnectionsIsKeptShort(t *testing.T) {
	withPort(t, shedhttp.ListenerConfig{MaxWait: 10 * time.Second}, func(t *testing.T, p *port) {
		p.dialAndWait(1, 8*time.Second)
		p.dialAndWait(1, 2*time.Second)
		p.dialAndWait(1, 100*time.Millisecond)
		assert.Empty(t, p.refused())
		p.dialAndWait(1, 1)
		assert.Equal(t, []int{1, 2}, p.refused(), "also if Accept is not called")
		assert.Equal(t, []int{4}, p.accept(1))
		assert.Equal(t, []int{1, 2, 3}, p.refused(), "also if nothing arrives")

		p.dialAndWait(1, 2*time.Second)
		p.dialAndWait(1, 0)
		assert.Equal(t, []int{6}, p.accept(1))
		assert.Equal(t, []int{1, 2, 3, 5}, p.refused(), "a queue that refusals have emptied is not over")

		time.Sleep(10*time.Second + 1)
		p.dialAndWait(2, 10*time.Second)
		assert.Equal(t, []int{8, 7}, p.accept(2), "after MaxWait without a refusal, a burst has its time again")
		assert.Len(t, p.refused(), 4)
	})
}

func TestAnOverloadOfConnectionsGoesOnThroughShortGaps(t *testing.T) {
	withPort(t, shedhttp.ListenerConfig{MaxWait: time.Second}, func(t *testing.T, p *port) {
		p.dialAndWait(1, 2*time.Second)
		p.dialAndWait(1, 0)
		for i := range 20 {
			p.accept(1)
			p.dialAndWait(1, 200*time.Millisecond)
			p.dialAndWait(1, 0)
			require.Len(t, p.refused(), i+2)
		}
		p.accept(1)
		time.Sleep(500 * time.Millisecond)
		p.dialAndWait(2, 0)
		assert.Equal(t, []int{44, 43}, p.accept(2), "the newest first, also in a new queue")
	})
}

// Or else each burst would be cut short because the one before it was, for ever.
func TestBurstsHaveTheirTimeAgainAfterAnOverload(t *testing.T) {
	withPort(t, shedhttp.ListenerConfig{MaxWait: time.Second}, func(t *testing.T, p *port) {
		p.dialAndWait(1, 2*time.Second)
		for range 5 {
			p.dialAndWait(1, 300*time.Millisecond)
			p.dialAndWait(1, 0)
			p.accept(p.front.Stats().Waiting)
			time.Sleep(400 * time.Millisecond)
		}
		assert.Equal(t, []int{1, 2, 4}, p.refused(), "only within MaxWait of the overload")
	})
}

// The server needs 1 ms for a connection. A burst that is cut short after 100 ms leaves it idle until the next.
func TestAnOverloadInBurstsEndsWhenTheServerCouldBearThem(t *testing.T) {
	for _, c := range []struct {
		sizes []int // of the bursts, in turn
		over  bool
	}{{[]int{140}, true}, {[]int{180}, true}, {[]int{220}, false}, {[]int{120, 400}, false}} {
		withPort(t, shedhttp.ListenerConfig{}, func(t *testing.T, p *port) {
			go func() {
				for _, err := p.front.Accept(); err == nil; _, err = p.front.Accept() {
					time.Sleep(time.Millisecond)
				}
			}()
			bursts := func(n int) (refused uint64, mostWaiting int) {
				before := p.front.Stats().Refused
				for i := range n {
					p.dialAndWait(c.sizes[i%len(c.sizes)], 200*time.Millisecond)
					mostWaiting = max(mostWaiting, p.front.Stats().Waiting)
				}
				return p.front.Stats().Refused - before, mostWaiting
			}
			for range 60 {
				p.dialAndWait(300, 100*time.Millisecond)
			}
			bursts(100)
			refused, waiting := bursts(50)
			assert.Equal(t, c.over, refused == 0, "%d of bursts of %v are refused", refused, c.sizes)
			assert.Zero(t, waiting, "bursts of %v leave a queue", c.sizes)
			p.dialAndWait(0, time.Minute) // for the server to end
		})
	}
}

func TestAnOverloadAfterAnErrorDoesNotLastForALongMaxWait(t *testing.T) {
	for _, maxWait := range []time.Duration{time.Hour, math.MaxInt64} {
		withPort(t, shedhttp.ListenerConfig{MaxWait: maxWait}, func(t *testing.T, p *port) {
			p.dial(1)
			p.fail(syscall.EMFILE)
			p.dialAndWait(0, 6*time.Second)
			assert.Equal(t, []int{1}, p.refused())
			_, err := p.front.Accept()
			require.ErrorIs(t, err, syscall.EMFILE)
			p.dial(2)
			p.accept(1)
			time.Sleep(time.Minute)
			require.Len(t, p.refused(), 1)
			p.dialAndWait(1, 0)
			assert.Len(t, p.refused(), 1)
		})
	}
}

func TestTheLongestMaxWaitRefusesNothing(t *testing.T) {
	withPort(t, shedhttp.ListenerConfig{MaxWait: math.MaxInt64}, func(t *testing.T, p *port) {
		p.dialAndWait(2, 365*24*time.Hour)
		assert.Equal(t, []int{2, 1}, p.accept(2))
		assert.Empty(t, p.refused())
	})
}

// A server sleeps after such an error. So it gets the connections first, whose end frees descriptors.
func TestAListenerGoesOnAfterAnError(t *testing.T) {
	withPort(t, shedhttp.ListenerConfig{}, func(t *testing.T, p *port) {
		p.dial(1)
		p.fail(syscall.EMFILE)
		p.dialAndWait(1, 0)
		assert.Equal(t, []int{1}, p.accept(1))
		_, err := p.front.Accept()
		assert.Equal(t, error(syscall.EMFILE), err, "not wrapped: net/http asserts its type")
		assert.Equal(t, []int{2}, p.accept(1))
		assert.Empty(t, p.refused())
	})
}

// Or else a server that is short of descriptors would refuse nothing, and serve the system's backlog, too late.
func TestAnErrorWhileConnectionsWaitIsAnOverload(t *testing.T) {
	withPort(t, shedhttp.ListenerConfig{}, func(t *testing.T, p *port) {
		for _, waiting := range []int{0, 1} {
			p.dial(waiting)
			p.fail(syscall.EMFILE)
			synctest.Wait()
			p.accept(waiting)
			_, err := p.front.Accept()
			require.ErrorIs(t, err, syscall.EMFILE)
			p.dial(2)
			p.accept(1)
			p.dialAndWait(0, 200*time.Millisecond)
			p.dialAndWait(1, 0)
			assert.Len(t, p.refused(), waiting, "the other of the two")
			p.accept(p.front.Stats().Waiting)
		}
		time.Sleep(5 * time.Second)
		p.dialAndWait(2, 0)
		assert.Equal(t, []int{8, 9}, p.accept(2), "it is over")
	})
}

// Nothing is taken in after an error, so no arrival would ever give the process its descriptors back.
func TestDescriptorsAreFreedAfterAnErrorWithoutAnAccept(t *testing.T) {
	for _, maxWait := range []time.Duration{0, 100 * time.Millisecond} {
		withPort(t, shedhttp.ListenerConfig{MaxWait: maxWait}, func(t *testing.T, p *port) {
			p.dial(2)
			p.fail(syscall.EMFILE)
			p.dialAndWait(0, 100*time.Millisecond)
			assert.Empty(t, p.refused())
			time.Sleep(1)
			assert.Equal(t, []int{1, 2}, p.refused())
		})
	}
}

func TestAnInnerListenerThatIsClosedOrTimesOutIsNoOverload(t *testing.T) {
	for _, cause := range []error{net.ErrClosed, os.ErrDeadlineExceeded} {
		withPort(t, shedhttp.ListenerConfig{}, func(t *testing.T, p *port) {
			p.dialAndWait(2, time.Second)
			p.fail(&net.OpError{Op: "accept", Err: cause})
			p.dialAndWait(0, time.Second)
			require.Empty(t, p.refused())
			assert.Equal(t, []int{2, 1}, p.accept(2))
			_, err := p.front.Accept()
			assert.ErrorIs(t, err, cause)
		})
	}
}

func TestCloseRefusesTheConnectionsThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPort(t, shedhttp.ListenerConfig{})
		p.dialAndWait(2, 0)
		slow, c := make(chan struct{}), &numbered{n: 3}
		p.conns = append(p.conns, c)
		p.backlog <- func() (net.Conn, error) { <-slow; return c, nil }
		synctest.Wait()
		require.NoError(t, p.front.Close())
		assert.Equal(t, shedhttp.ListenerStats{Passed: 1, Refused: 2}, p.front.Stats())
		close(slow)
		assert.Equal(t, []int{1, 2, 3}, p.refused(), "also one that was just being taken in")
		_, err := p.front.Accept()
		assert.ErrorIs(t, err, net.ErrClosed)
	})
}

func TestCloseEndsAllCallsOfAccept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPort(t, shedhttp.ListenerConfig{})
		stuck := make(chan struct{})
		defer close(stuck)
		p.backlog <- func() (net.Conn, error) { <-stuck; return &numbered{}, nil }
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				_, err := p.front.Accept()
				assert.ErrorIs(t, err, net.ErrClosed)
			})
		}
		synctest.Wait()
		require.NoError(t, p.front.Close())
		wg.Wait()
	})
}

// Without it a server starts all handshakes at once, and the requests on its connections wait for them.
func TestAListenerLetsOthersRunBetweenConnections(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	withPort(t, shedhttp.ListenerConfig{}, func(t *testing.T, p *port) {
		const conns = 200
		p.dialAndWait(conns, 0)
		var begun atomic.Int32
		paced := 0
		for i := range int32(conns) {
			p.accept(1)
			if begun.Load() == i {
				paced++
			}
			go begun.Add(1)
		}
		assert.Greater(t, paced, conns/2, "connections that came after all before them had begun; now and then a yield returns early")
		assert.Empty(t, p.refused())
	})
}

func TestWorkThatComputesDoesNotShutConnectionsOut(t *testing.T) {
	assert.Less(t, roundsFor(t, 60, 1), 40, "a round of 8 ms earns three connections")
}

// Or else slow handshakes would earn more and more of their kind.
func TestALongYieldEarnsNoFloodOfConnections(t *testing.T) {
	assert.GreaterOrEqual(t, roundsFor(t, 80, 25), 4, "a round of 200 ms earns 17 connections, not 51")
}

// Or else a large machine would take no more connections than a small one. The turns are counted, not timed:
// on a slow machine they are longer, and earn more.
func TestAYieldEarnsConnectionsForEachProcessor(t *testing.T) {
	const processors, conns = 8, 900
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(processors))
	p := newPort(t, shedhttp.ListenerConfig{MaxWait: time.Hour})
	p.dial(conns)
	for p.front.Stats().Waiting < conns {
		runtime.Gosched()
	}
	var over, turned atomic.Bool
	var wg, begun sync.WaitGroup
	begun.Add(4 * processors)
	for range 4 * processors {
		wg.Go(func() {
			begun.Done()
			for !over.Load() {
				turned.Store(true)
				for began := time.Now(); time.Since(began) < 8*time.Millisecond && !over.Load(); {
					continue
				}
				runtime.Gosched()
			}
		})
	}
	begun.Wait()
	rounds := 0
	for range conns {
		p.accept(1)
		if turned.Swap(false) {
			rounds++
		}
	}
	over.Store(true)
	wg.Wait()
	require.NoError(t, p.front.Close())
	assert.Less(t, rounds, conns/17, "on one processor, no yield earns more than 17 connections")
}

// roundsFor returns how often goroutines that compute for 8 ms at a time get to run while conns connections are
// passed on. The clock is the real one, since the virtual one stands still while a goroutine computes.
func roundsFor(t *testing.T, conns, goroutines int) (rounds int) {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	p := newPort(t, shedhttp.ListenerConfig{MaxWait: time.Hour})
	p.dial(conns)
	for p.front.Stats().Waiting < conns {
		runtime.Gosched()
	}
	var over, ran atomic.Bool
	var wg sync.WaitGroup
	for range goroutines {
		wg.Go(func() {
			for !over.Load() {
				for began := time.Now(); time.Since(began) < 8*time.Millisecond; {
					ran.Store(true)
				}
				runtime.Gosched()
			}
		})
	}
	for range conns {
		p.accept(1)
		if ran.Swap(false) {
			rounds++
		}
	}
	over.Store(true)
	wg.Wait()
	require.NoError(t, p.front.Close())
	return rounds
}

func TestAServerWithTLSBehindAListener(t *testing.T) {
	const clients = 20
	for _, http2 := range []bool{false, true} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		l, err := shedhttp.NewListener(server.Listener, shedhttp.ListenerConfig{MaxWait: time.Hour})
		require.NoError(t, err)
		server.Listener, server.EnableHTTP2 = l, http2
		server.StartTLS()
		var wg sync.WaitGroup
		for range clients {
			own := server.Client().Transport.(*http.Transport).Clone()
			wg.Go(func() {
				defer own.CloseIdleConnections()
				res, err := own.RoundTrip(httptest.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, http.NoBody))
				if assert.NoError(t, err) {
					assert.Equal(t, http2, res.ProtoMajor == 2)
					assert.NoError(t, res.Body.Close())
				}
			})
		}
		wg.Wait()
		server.Close()
		assert.Equal(t, shedhttp.ListenerStats{Passed: clients}, l.Stats())
	}
}

func TestNewListenerNamesAllFaults(t *testing.T) {
	_, err := shedhttp.NewListener(nil, shedhttp.ListenerConfig{MaxWait: 99 * time.Millisecond})
	require.EqualError(t, err, "shedhttp: the inner listener is nil: make one with net.Listen\n"+
		"shedhttp: MaxWait 99ms: must be at least 100ms, or 0 (5s)")
}
