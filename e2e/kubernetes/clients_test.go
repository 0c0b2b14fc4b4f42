//go:build linux

package kubernetes_test

import (
	"io"
	"maps"
	"net/http"
	"sync"
	"testing"
	"time"
)

// The statuses of requests that got none.
const (
	noAnswer = 0
	inAPause = -1 // of the machine: a pod's time limits run on in it
)

// late is well below the 5 s for which a pod waits for the head of a request, and serves after its signal.
const late = 2 * time.Second

// Without connections that are kept, net/http repeats no request that was lost.
var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}

func status(url string) int {
	resp, err := client.Get(url)
	if err != nil {
		return noAnswer
	}
	defer resp.Body.Close() //nolint:errcheck // it was read to its end
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return noAnswer
	}
	return resp.StatusCode
}

// clients send requests at a fixed rate, whatever becomes of them, to the ready pods in turn.
type clients struct {
	halt func()
	out  sync.WaitGroup

	mu       sync.Mutex
	statuses map[int]int
	streak   int // so many of the latest answers were a 200

	awake, woken time.Time // when this process was last seen to run, and when last after a pause
	pauses       int
	burst        int // the most requests that are sent at once
}

// startClients sends as much as keeps that many workers busy.
func startClients(t *testing.T, n *node, workers float64) *clients {
	t.Helper()
	const hold = 500 * time.Millisecond
	pace, began, sent := time.Duration(float64(hold)/workers), time.Now(), 0
	c := &clients{statuses: map[int]int{}, awake: began, burst: int(late / pace)}
	t.Cleanup(c.out.Wait)
	every(t, late/10, func() { c.lastPause() })
	c.halt = every(t, pace, func() {
		now := time.Now()
		due := int(now.Sub(began) / pace)
		sent = max(sent, due-c.burst) // ticks that were missed are made up for, but not a whole pause
		for to := n.freshEndpoints(); len(to) > 0 && sent < due; sent++ {
			url := "http://" + to[sent%len(to)].address + "/work?hold=" + hold.String()
			c.out.Go(func() {
				got := status(url)
				if got == noAnswer && c.lastPause().After(now) {
					got = inAPause
				}
				c.note(got)
			})
		}
	})
	return c
}

// lastPause is when this process last came back from one. It has to be asked often.
func (c *clients) lastPause() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if now.Sub(c.awake) > late {
		c.woken = now
		c.pauses++
	}
	c.awake = now
	return c.woken
}

// excused is how many requests the pauses may have cost: in each those whose head no pod
// had read yet, which is a burst and as many again at most.
func (c *clients) excused() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pauses * 2 * c.burst
}

func (c *clients) note(status int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.statuses[status]++
	if c.streak++; status != http.StatusOK {
		c.streak = 0
	}
}

func (c *clients) answers() (statuses map[int]int, streak int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.statuses), c.streak
}

// stop sends no more, and returns how often each status was the answer.
func (c *clients) stop() map[int]int {
	c.halt()
	c.out.Wait()
	statuses, _ := c.answers()
	return statuses
}
