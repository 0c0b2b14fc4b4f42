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

// noAnswer is the status of a request that got none.
const noAnswer = 0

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
}

// startClients sends as much as keeps that many workers busy.
func startClients(t *testing.T, n *node, workers float64) *clients {
	t.Helper()
	const hold = 500 * time.Millisecond
	c := &clients{statuses: map[int]int{}}
	t.Cleanup(c.out.Wait)
	pace, began, sent := time.Duration(float64(hold)/workers), time.Now(), 0
	c.halt = every(t, pace, func() {
		for to := n.endpoints(); len(to) > 0 && sent < int(time.Since(began)/pace); sent++ { // also for ticks that were missed
			url := "http://" + to[sent%len(to)].address + "/work?hold=" + hold.String()
			c.out.Go(func() { c.note(status(url)) })
		}
	})
	return c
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
