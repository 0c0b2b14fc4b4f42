package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// streams serves one text after the other, each until its end, and notes from
// where each was to go on.
type streams struct {
	texts []string
	from  []string
	hang  bool // leave the last one open
}

func (s *streams) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.from = append(s.from, r.Header.Get("Last-Event-ID"))
	n := len(s.from)
	if n > len(s.texts)+1 {
		w.Header().Set("Content-Type", api.TypeProblem)
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = io.WriteString(w, `{"status":401,"reason":"unauthorized","detail":"no token"}`)
		return
	}
	if n > len(s.texts) {
		w.Header().Set("Content-Type", api.TypeProblem)
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, `{"status":503,"reason":"closed","detail":"the bus is closed"}`)
		return
	}
	w.Header().Set("Content-Type", api.TypeEvents)
	_, _ = io.WriteString(w, s.texts[n-1])
	if s.hang && n == len(s.texts) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
}

const change = "event: change\nid: %d\ndata: {\"seq\":%d}\n\n"

func TestEventsGoOnWhereTheyBroke(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &streams{texts: []string{
			": alive\n\nevent: stats\r\ndata: {\"stages\":\r\ndata: []}\r\n\r\n" + fmt.Sprintf(change, 7, 7) + "event: change\nid: 8\ndata: {\"se",
			fmt.Sprintf(change, 8, 8) + "event: colour\ndata: red\n\n",
			"event: lost\ndata: {\"lost\":3}\n\nevent: state\ndata: {\"state\":\"closed\"}\n\n",
		}}
		c, _ := serve(t, s, client.Config{})
		var got []string
		for e, err := range c.Events(t.Context(), "5") {
			switch {
			case errors.Is(err, client.ErrUnreachable):
				got = append(got, "broken")
			case err != nil:
				got = append(got, err.Error())
			case e.Change != nil:
				got = append(got, fmt.Sprint(e.Kind, e.Change.Seq))
			case e.Lost != nil:
				got = append(got, fmt.Sprint(e.Kind, e.Lost.Lost))
			case e.State != nil:
				got = append(got, e.Kind+e.State.State)
			case e.Stats != nil:
				got = append(got, e.Kind)
			default:
				got = append(got, e.Kind+string(e.Data))
			}
		}
		assert.Equal(t, []string{
			"stats", "change7", "broken", "change8", "colourred", "broken", "lost3", "stateclosed", "broken", "closed: the bus is closed", "unauthorized: no token",
		}, got)
		assert.Equal(t, []string{"5", "7", "8", "8", "8"}, s.from)
	})
}

func TestEventsOfAServerThatFallsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, &streams{texts: []string{fmt.Sprintf(change, 1, 1), ": alive\n"}, hang: true}, client.Config{})
		begin, broken := time.Now(), 0
		for _, err := range c.Events(t.Context(), "") {
			if err != nil {
				require.ErrorIs(t, err, client.ErrUnreachable)
				if broken++; broken == 2 {
					require.EqualError(t, err, "client: no answer from "+c.Server()+": its events stopped")
					break
				}
			}
		}
		assert.Equal(t, 30*time.Second+100*time.Millisecond, time.Since(begin))
	})
}

func TestTheTimeOfASlowLoopIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, &streams{texts: []string{fmt.Sprintf(change, 1, 1)}, hang: true}, client.Config{})
		var back time.Time
		for _, err := range c.Events(t.Context(), "") {
			if err != nil {
				break
			}
			time.Sleep(time.Minute)
			back = time.Now()
		}
		assert.Equal(t, 30*time.Second, time.Since(back))
	})
}

func TestEventsThatAreNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for text, want := range map[string]error{
			"event: change\ndata: 7\n\n":           client.ErrNotAPI,
			"data: " + strings.Repeat("x", 17<<20): client.ErrNotAPI,
		} {
			c, _ := serve(t, &streams{texts: []string{text}}, client.Config{})
			n := 0
			for _, err := range c.Events(t.Context(), "") {
				require.ErrorIs(t, err, want)
				n++
			}
			assert.Equal(t, 1, n, "a new stream would be no better")
		}
	})
}

func TestEventsEndWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, &streams{texts: []string{fmt.Sprintf(change, 1, 1)}, hang: true}, client.Config{})
		ctx, cancel := contextWithTimeout(t, time.Second)
		defer cancel()
		n := 0
		for _, err := range c.Events(ctx, "") {
			require.NoError(t, err)
			n++
		}
		assert.Equal(t, 1, n)
	})
}

func TestEventsThatHaveArrivedAreNotYieldedAfterTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, &streams{texts: []string{fmt.Sprintf(change+change, 1, 1, 2, 2)}, hang: true}, client.Config{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		n := 0
		for _, err := range c.Events(ctx, "") {
			require.NoError(t, err)
			cancel()
			n++
		}
		assert.Equal(t, 1, n)
	})
}

// Each start of a program counts its changes from 1.
func TestEventsMissNoChangeOverBreaksAndRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var serving atomic.Pointer[tune.API]
		serving.Store(newAPI(t, newBus(t), tune.Options{}))
		c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithTimeout(r.Context(), time.Second/2) // a proxy that cuts streams
			defer cancel()
			serving.Load().ServeHTTP(w, r.WithContext(ctx))
		}), client.Config{})
		set := func(numbers ...int) {
			for _, n := range numbers {
				_, err := c.Write(t.Context(), "stages/parse", 0, person(fmt.Sprintf(`{"concurrency":%d}`, n)))
				require.NoError(t, err)
			}
		}
		set(2)
		var got []string
		breaks := 0
		for e, err := range c.Events(t.Context(), "") {
			if e.Change != nil {
				got = append(got, string(e.Change.Changes[0].To))
			}
			if err == nil {
				continue
			}
			switch breaks++; breaks {
			case 1:
				set(3) // before the reader has seen any
			case 2:
				serving.Store(newAPI(t, newBus(t), tune.Options{}))
				set(4, 5, 6)
			}
			if breaks == 4 {
				break
			}
		}
		assert.Equal(t, []string{"3", "4", "5", "6"}, got)
	})
}

func TestEventsOfWhatIsNoAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "<html>Sign in</html>")
		}), client.Config{})
		n := 0
		for _, err := range c.Events(t.Context(), "") {
			require.ErrorIs(t, err, client.ErrNotAPI)
			n++
		}
		assert.Equal(t, 1, n)
	})
}

// A program closes its API before its server, which answers "closed" meanwhile.
func TestEventsGoOnAfterAnOrderlyEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var serving atomic.Pointer[tune.API]
		serving.Store(newAPI(t, newBus(t), tune.Options{}))
		c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serving.Load().ServeHTTP(w, r) }), client.Config{})
		ctx, cancel := contextWithTimeout(t, time.Minute)
		defer cancel()
		restarted, got := false, ""
		for e, err := range c.Events(ctx, "") {
			if e.Change != nil {
				got = string(e.Change.Changes[0].To)
				break
			}
			if p, ok := errors.AsType[*api.Problem](err); ok && p.Reason == api.Closed {
				restarted = true
				serving.Store(newAPI(t, newBus(t), tune.Options{}))
				_, err := c.Write(ctx, "stages/parse", 0, person(`{"concurrency":4}`))
				require.NoError(t, err)
			}
			if !restarted {
				serving.Load().Close()
			}
		}
		assert.Equal(t, "4", got)
	})
}

// Streams that a proxy has cut count until the server notices that.
func TestEventsWaitForAFreeStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, newAPI(t, newBus(t), tune.Options{}), client.Config{})
		others, cancel := contextWithTimeout(t, time.Minute)
		defer cancel()
		for range 64 {
			go func() { // ends with others
				for _, err := range c.Events(others, "") {
					assert.NoError(t, err)
				}
			}()
		}
		synctest.Wait()
		var reasons []api.Reason
		for _, err := range c.Events(t.Context(), "") {
			if err == nil {
				assert.Contains(t, reasons, api.TooMany)
				return
			}
			if p, ok := errors.AsType[*api.Problem](err); ok {
				reasons = append(reasons, p.Reason)
			}
		}
		t.Fatal("the loop has ended after", reasons)
	})
}

// While the program restarts, a proxy may have no route to it, or show a page of its own.
func TestEventsOutlastThePageOfAProxy(t *testing.T) {
	for status, goesOn := range map[int]bool{
		http.StatusOK: true, http.StatusFound: true, http.StatusNotFound: true, http.StatusTooManyRequests: true, http.StatusInternalServerError: true,
		http.StatusUnauthorized: false, http.StatusForbidden: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &streams{texts: []string{fmt.Sprintf(change, 1, 1), fmt.Sprintf(change, 2, 2)}}
			var asked atomic.Int32
			c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if n := asked.Add(1); n == 2 || n == 3 {
					http.Error(w, "back soon", status)
					return
				}
				s.ServeHTTP(w, r)
			}), client.Config{})
			last, pages := "", 0
			for e, err := range c.Events(t.Context(), "") {
				if errors.Is(err, client.ErrNotAPI) {
					pages++
					assert.Equal(t, goesOn, errors.Is(err, client.ErrUnreachable), status)
				}
				last = max(last, e.ID)
			}
			assert.Equal(t, goesOn, last == "2", status)
			assert.Equal(t, goesOn, pages == 2, status)
		})
	}
}

// A page in JSON is no stream either. Taken for one, it would make the reader forget which run its ID is of,
// and the next run would pass over its own first changes.
func TestEventsKeepTheirRunOverAPageInJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &streams{texts: []string{fmt.Sprintf(change, 1, 1), fmt.Sprintf(change, 2, 2)}}
		var asked atomic.Int32
		c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			n := asked.Add(1)
			if n > 1 {
				assert.Equal(t, "first", r.Header.Get(api.HeaderStart), "request %d", n)
			}
			if n == 2 {
				w.Header().Set("Content-Type", api.TypeJSON)
				_, _ = io.WriteString(w, `{"message":"back soon"}`+"\n")
				return
			}
			w.Header().Set(api.HeaderStart, "first")
			s.ServeHTTP(w, r)
		}), client.Config{})
		last, pages := "", 0
		for e, err := range c.Events(t.Context(), "") {
			if errors.Is(err, client.ErrNotAPI) {
				pages++
			}
			last = max(last, e.ID)
		}
		assert.Equal(t, "2", last)
		assert.Equal(t, 1, pages)
	})
}
