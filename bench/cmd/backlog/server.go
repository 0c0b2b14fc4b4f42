package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/shedhttp"
)

// doors make the handlers that are compared.
var doors = map[string]func(o *options) (http.Handler, error){
	"none":     func(o *options) (http.Handler, error) { return o, nil },
	"allow":    func(o *options) (http.Handler, error) { return o.middleware(true) },
	"shedhttp": func(o *options) (http.Handler, error) { return o.middleware(false) },
	"bus":      func(o *options) (http.Handler, error) { return o.stages(0, true, "work") },
	"first":    func(o *options) (http.Handler, error) { return o.stages(0, true, "work", "reply") },
	"middle":   func(o *options) (http.Handler, error) { return o.stages(0, true, "parse", "work", "reply") },
	"shards":   func(o *options) (http.Handler, error) { return o.stages(o.procs, true, "work") },
	"reject":   func(o *options) (http.Handler, error) { return o.stages(0, false, "work") },
}

// ServeHTTP does the work of one request.
func (o *options) ServeHTTP(http.ResponseWriter, *http.Request) { compute(o.steps) }

func (o *options) middleware(noWait bool) (http.Handler, error) {
	s, err := shedder.New(shedder.Config{Concurrency: o.concurrency})
	if err != nil {
		return nil, err
	}
	m, err := shedhttp.New(shedhttp.Config{Shedder: s, NoWait: noWait})
	if err != nil {
		return nil, err
	}
	return m.Wrap(o), nil
}

// stages sends a request along a route, whose stages have the default shedder or else a short queue.
// The stage named work computes, and the others do nothing.
func (o *options) stages(shards int, sheds bool, route ...string) (http.Handler, error) {
	common := bus.Config{Shards: shards}
	cfg := bus.StageConfig{Concurrency: o.concurrency, Capacity: 16 * o.procs, Full: bus.Reject}
	if sheds {
		common.NewShedder, cfg.Capacity = shedder.Default, 10_000
	}
	b, err := bus.New(common)
	if err != nil {
		return nil, err
	}
	var all []*bus.Stage
	for _, name := range route {
		s, err := b.Stage(name, cfg)
		if err != nil {
			return nil, err
		}
		if err := s.Handle(o.handler(name)); err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	slip := bus.Via(route[1:]...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if res, err := all[0].Call(r.Context(), &bus.Envelope{Slip: slip}); err != nil || res.Error() != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}), b.Start()
}

func (o *options) handler(stage string) bus.Handler {
	return func(context.Context, *bus.Envelope) error {
		if stage == "work" {
			compute(o.steps)
		}
		return nil
	}
}

// serve prints an address, and serves it until the standard input ends.
func (o *options) serve() error {
	runtime.GOMAXPROCS(o.procs)
	handler, err := doors[o.doors[0]](o)
	if err != nil {
		return err
	}
	l, err := o.listen()
	if err != nil {
		return err
	}
	for range o.hogs {
		go compute(math.MaxInt)
	}
	fmt.Println(l.Addr())
	ended := make(chan error, 2)
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	server.ErrorLog = log.New(io.Discard, "", 0) // it has a line for each client that hangs up in its handshake
	go func() { ended <- server.Serve(l) }()
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		ended <- err
	}()
	return <-ended
}

// start starts a server with that door.
func (o *options) start(door string) (addr string, stop func() error, err error) {
	self, err := os.Executable()
	if err != nil {
		return "", nil, err
	}
	args := append(strings.Fields(o.under), self)
	args = append(args, strings.Fields(fmt.Sprintf("--serve %d --door %s --concurrency %d --procs %d --hogs %d",
		o.steps, door, o.concurrency, o.procs, o.hogs))...)
	args = append(args, "--tls", o.key, fmt.Sprint("--listener=", o.listener))
	cmd := exec.Command(args[0], args[1:]...) //nolint:gosec,noctx // the user's own command, ended by stop
	cmd.Stderr = os.Stderr
	_, inErr := cmd.StdinPipe() // so that the server ends with this process
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return "", nil, fmt.Errorf("start the server: %w", err)
	}
	stop = func() error {
		_ = cmd.Process.Kill()
		if err := cmd.Wait(); cmd.ProcessState.Exited() {
			return errors.Join(errors.New("the server has ended by itself"), err)
		}
		return nil
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		return "", nil, errors.Join(fmt.Errorf("read the address of the server: %w", err), stop())
	}
	return strings.TrimSpace(line), stop, nil
}

var result atomic.Uint64 // keeps the compiler from leaving out the work

// compute counts steps and not time, so that a call that loses its processor still has all its work to do.
func compute(steps int) {
	x := uint64(1)
	for range steps {
		x = x*6364136223846793005 + x>>7
	}
	result.Store(x)
}

// stepsFor returns how many steps an undisturbed processor makes in d.
func stepsFor(d time.Duration) int {
	const steps = 1 << 20
	best := time.Hour
	for range 100 {
		began := time.Now()
		compute(steps)
		best = min(best, time.Since(began))
	}
	return int(steps * d.Seconds() / best.Seconds())
}
