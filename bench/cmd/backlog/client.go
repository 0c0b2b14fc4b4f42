package main

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"
)

// patience is how long a client waits for its answer.
const patience = 500 * time.Millisecond

// clients send one request at a time over each connection, and keep those that were answered.
type clients struct {
	addr string
	tls  bool
	keep int // idle connections

	mu      sync.Mutex
	idle    []*conn
	served  []time.Duration // from when the request was due
	refused int
	hungUp  int
	err     error // the first that is not a timeout
}

type conn struct {
	net.Conn
	in *bufio.Reader
}

// offer sends requests as a Poisson process of that rate a second. It counts those that are due during o.dur.
func (o *options) offer(addr string, rate float64) *clients {
	c := &clients{addr: addr, tls: keys[o.key] != nil, keep: o.keep}
	random := rand.New(rand.NewPCG(1, 2)) // the same arrivals for each door
	began, warm := time.Now(), o.dur/4
	var wg sync.WaitGroup
	for at := time.Duration(0); at < warm+o.dur; at += time.Duration(random.ExpFloat64() / rate * float64(time.Second)) {
		due, counts := began.Add(at), at >= warm
		time.Sleep(time.Until(due))
		wg.Go(func() {
			if status, err := c.ask(due.Add(patience)); counts {
				c.count(time.Since(due), status, err)
			}
		})
	}
	wg.Wait()
	for _, idle := range c.idle {
		_ = idle.Close()
	}
	return c
}

func (c *clients) ask(deadline time.Time) (status int, err error) {
	to, err := c.connect(deadline)
	if err != nil {
		return 0, err
	}
	if status, err = to.get(deadline); err != nil {
		_ = to.Close()
		return 0, err
	}
	c.mu.Lock()
	kept := len(c.idle) < c.keep
	if kept {
		c.idle = append(c.idle, to)
	}
	c.mu.Unlock()
	if !kept {
		_ = to.Close()
	}
	return status, nil
}

func (c *clients) connect(deadline time.Time) (*conn, error) {
	c.mu.Lock()
	if n := len(c.idle); n > 0 {
		defer c.mu.Unlock()
		last := c.idle[n-1]
		c.idle = c.idle[:n-1]
		return last, nil
	}
	c.mu.Unlock()
	raw, err := (&net.Dialer{Deadline: deadline}).Dial("tcp", c.addr)
	if err != nil {
		return nil, err
	}
	if tcp, ok := raw.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // or else the ports are used up
	}
	if c.tls {
		raw = tls.Client(raw, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // the server has just made up its key
	}
	return &conn{raw, bufio.NewReader(raw)}, nil
}

// get costs far less than an http.Client, which would need more processors than the server.
func (c *conn) get(deadline time.Time) (status int, err error) {
	_ = c.SetDeadline(deadline)
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: backlog\r\n\r\n"); err != nil {
		return 0, err
	}
	res, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return 0, err
	}
	_, err = io.Copy(io.Discard, res.Body)
	return res.StatusCode, errors.Join(err, res.Body.Close())
}

func (c *clients) count(took time.Duration, status int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case took >= patience:
		c.hungUp++
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, io.EOF):
		// By a Listener, the latter before the client had sent anything. A server that has died refuses the next connection.
		c.refused++
	case err != nil:
		c.err = cmp.Or(c.err, err)
	case status == http.StatusOK:
		c.served = append(c.served, took)
	default:
		c.refused++
	}
}

// cells are the figures of a row; possible is how many requests the processors could have served.
func (c *clients) cells(possible float64) string {
	slices.Sort(c.served)
	n := len(c.served)
	quantile := func(percent int) string {
		if n == 0 {
			return "–"
		}
		return fmt.Sprintf("%.1f ms", c.served[n*percent/100].Seconds()*1000)
	}
	all := float64(max(1, n+c.refused+c.hungUp))
	return fmt.Sprintf("%.0f %% | %.1f %% | %.1f %% | %s | %s", 100*float64(n)/possible,
		100*float64(c.refused)/all, 100*float64(c.hungUp)/all, quantile(50), quantile(99))
}
