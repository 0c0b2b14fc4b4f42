// Command backlog overloads a real HTTP server whose handlers only compute. Such a server has its
// backlog in the Go scheduler unless something brings it to the door, and with TLS its handshakes can crowd
// out the work. The server is another process, and the clients do not slow down for it. See docs/overload.md.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

type options struct {
	doors       []string
	loads       []float64
	call        time.Duration
	concurrency int
	procs       int
	hogs        int
	key         string
	keep        int
	listener    bool
	dur         time.Duration
	under       string
	steps       int // of a call, see compute
}

func main() {
	log.SetFlags(0)
	var o options
	doors := flag.String("door", "none,allow,shedhttp,bus,shards,reject,first,middle", "what is in front of the work")
	loads := flag.String("load", "0.6,3", "arrivals, as multiples of what the processors of the server can compute")
	flag.DurationVar(&o.call, "call", time.Millisecond, "processor time of a request")
	flag.IntVar(&o.concurrency, "concurrency", 1, "requests that are served at once")
	flag.IntVar(&o.procs, "procs", 1, "GOMAXPROCS of the server")
	flag.IntVar(&o.hogs, "hogs", 0, "other goroutines of the server that compute all the time")
	flag.StringVar(&o.key, "tls", "none", "key of the server's certificate: none, ecdsa (P-256), rsa (2048 bits) or rsa4096")
	flag.IntVar(&o.keep, "keep", 10_000, "idle connections that the clients keep")
	flag.BoolVar(&o.listener, "listener", false, "put a shedhttp.Listener in front of the server")
	flag.DurationVar(&o.dur, "dur", 4*time.Second, "time measured for a row, after a quarter of that to warm up")
	flag.StringVar(&o.under, "under", "", "command that starts the server, such as \"taskset -c 0\"")
	flag.IntVar(&o.steps, "serve", 0, "be the server, with so many steps a call")
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q", flag.Arg(0))
	}
	if err := o.complete(*doors, *loads); err != nil {
		log.Fatal(err)
	}
	run := o.measure
	if o.steps > 0 {
		run = o.serve
	}
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

// complete takes in the lists, and returns all faults of o.
func (o *options) complete(doorList, loadList string) error {
	var faults []error
	o.doors = strings.Split(doorList, ",")
	for _, name := range o.doors {
		if doors[name] == nil {
			faults = append(faults, fmt.Errorf("--door %q: must be one of %v", name, slices.Sorted(maps.Keys(doors))))
		}
	}
	for text := range strings.SplitSeq(loadList, ",") {
		load, err := strconv.ParseFloat(text, 64)
		if ok := err == nil && load >= 0.01 && load <= 100; !ok {
			faults = append(faults, fmt.Errorf("--load %q: must be a number from 0.01 to 100", text))
		}
		o.loads = append(o.loads, load)
	}
	if o.call < 10*time.Microsecond || o.call >= patience {
		faults = append(faults, fmt.Errorf("--call %v: must be at least 10µs, and less than the %v that a client waits", o.call, patience))
	}
	if o.dur < 10*o.call {
		faults = append(faults, fmt.Errorf("--dur %v: must be at least ten times --call", o.dur))
	}
	if o.concurrency < 1 || o.procs < 1 || o.hogs < 0 {
		faults = append(faults, fmt.Errorf("--concurrency %d, --procs %d, --hogs %d: must be at least 1, 1 and 0",
			o.concurrency, o.procs, o.hogs))
	}
	return errors.Join(append(faults, o.checkConnections())...)
}

func (o *options) checkConnections() error {
	var faults []error
	if o.key != "none" && keys[o.key] == nil {
		faults = append(faults, fmt.Errorf("--tls %q: must be none or one of %v", o.key, slices.Sorted(maps.Keys(keys))))
	}
	if o.keep < 0 {
		faults = append(faults, fmt.Errorf("--keep %d: must be 0 or more", o.keep))
	}
	return errors.Join(faults...)
}

func (o *options) measure() error {
	o.steps = stepsFor(o.call)
	capacity := float64(o.procs) / o.call.Seconds()
	fmt.Printf("Calls of %v, GOMAXPROCS %d, Concurrency %d, %d hogs, TLS %s, Listener %v.\n",
		o.call, o.procs, o.concurrency, o.hogs, o.key, o.listener)
	fmt.Printf("Clients keep %d idle connections, and hang up after %v.\n\n", o.keep, patience)
	fmt.Println("| door | load | in time, of the capacity | refused | hung up | p50 | p99 |\n|---|---|---|---|---|---|---|")
	for _, load := range o.loads {
		for _, door := range o.doors {
			addr, stop, err := o.start(door)
			if err != nil {
				return err
			}
			t := o.offer(addr, load*capacity)
			if err := errors.Join(stop(), t.err); err != nil {
				return fmt.Errorf("%s at a load of %g: %w", door, load, err)
			}
			fmt.Printf("| %s | %g | %s |\n", door, load, t.cells(capacity*o.dur.Seconds()))
		}
	}
	return nil
}
