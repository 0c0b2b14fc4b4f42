// Command polling measures what it costs a busy bus that another process asks for
// its statistics a thousand times a second: the throughput that is lost, beside
// the processor time that client and server take, beside an empty handler, and beside
// the statistics of a bus that rests: what those do not cost is lost to locks.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
)

const (
	rate   = 1000 // requests a second
	rounds = 7
	round  = time.Second
)

var kinds = []string{"nobody", "empty", "resting", "statistics"}

func main() {
	client := flag.String("client", "", "ask this address instead")
	stages := flag.Int("stages", 3, "number of stages of the bus")
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q", flag.Arg(0))
	}
	if *stages < 1 {
		log.Fatalf("--stages %d: must be at least 1", *stages)
	}
	if *client != "" {
		ask(*client)
		return
	}
	if err := measure(*stages); err != nil {
		log.Fatal(err)
	}
}

// ask sends requests at the rate for the length of a round.
func ask(url string) {
	start := time.Now()
	for i := 0; ; i++ {
		due := start.Add(time.Duration(i) * time.Second / rate)
		if due.Sub(start) >= round {
			fmt.Println(i)
			return
		}
		time.Sleep(time.Until(due))
		res, err := http.Get(url) //nolint:gosec,noctx // the address is the parent's
		if err != nil {
			log.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
	}
}

func measure(stages int) error {
	b, names, err := startBus(stages)
	if err != nil {
		return err
	}
	other, _, err := startBus(stages)
	if err != nil {
		return err
	}
	urls, err := serve(b, other)
	if err != nil {
		return err
	}
	share, err := shares(urls)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for ctx.Err() == nil {
				_ = b.Publish(ctx, names[0], &bus.Envelope{Slip: bus.Via(names[1:min(3, stages)]...)})
			}
		})
	}
	through, err := rates(b, urls)
	stop()
	wg.Wait()
	if err != nil {
		return err
	}
	if err := other.Close(); err != nil {
		return err
	}
	r, err := b.Shutdown(context.Background())
	if err != nil {
		return err
	}
	if err := r.Stats.Check(); err != nil {
		return err
	}
	report(stages, through, share)
	return nil
}

// startBus starts a bus whose stages do nothing.
func startBus(stages int) (*bus.Bus, []string, error) {
	b, err := bus.New(bus.Config{})
	if err != nil {
		return nil, nil, err
	}
	var names []string
	for i := range stages {
		names = append(names, "s"+strconv.Itoa(i))
		s, err := b.Stage(names[i], bus.StageConfig{})
		if err != nil {
			return nil, nil, err
		}
		if err := s.Handle(func(context.Context, *bus.Envelope) error { return nil }); err != nil {
			return nil, nil, err
		}
	}
	return b, names, b.Start()
}

// serve serves the API of both and an empty handler until the program ends, and returns
// the address of each kind.
func serve(busy, resting *bus.Bus) (map[string]string, error) {
	mux := http.NewServeMux()
	for prefix, b := range map[string]*bus.Bus{"/busy": busy, "/resting": resting} {
		a, err := tune.New(b, tune.Options{NoUI: true})
		if err != nil {
			return nil, err
		}
		mux.Handle(prefix+"/", http.StripPrefix(prefix, a))
	}
	mux.HandleFunc("/empty", func(http.ResponseWriter, *http.Request) {})
	ln, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	srv := &http.Server{Handler: mux, ReadHeaderTimeout: time.Second}
	go func() { _ = srv.Serve(ln) }()
	base := "http://" + ln.Addr().String()
	return map[string]string{"empty": base + "/empty", "resting": base + "/resting/v1/stages", "statistics": base + "/busy/v1/stages"}, nil
}

// shares is how much of all processors each kind of request takes while the bus rests.
func shares(urls map[string]string) (map[string]float64, error) {
	share := map[string]float64{}
	for _, kind := range kinds[1:] {
		before := used()
		took, err := during(urls[kind])
		if err != nil {
			return nil, err
		}
		share[kind] = (used() - before).Seconds() / took.Seconds() / float64(runtime.NumCPU())
	}
	return share, nil
}

// rates is how many envelopes a second the bus completes during each kind of request,
// round by round.
func rates(b *bus.Bus, urls map[string]string) (map[string][]float64, error) {
	through := map[string][]float64{}
	var st bus.Stats
	for range rounds {
		for _, kind := range kinds {
			b.ReadStats(&st)
			done := st.Completed
			took, err := during(urls[kind])
			if err != nil {
				return nil, err
			}
			b.ReadStats(&st)
			through[kind] = append(through[kind], float64(st.Completed-done)/took.Seconds())
		}
	}
	return through, nil
}

func report(stages int, through map[string][]float64, share map[string]float64) {
	fmt.Printf("%d stages, %d requests a second, %d processors, %s, medians of %d rounds\n", stages, rate, runtime.NumCPU(), runtime.Version(), rounds)
	base := median(through["nobody"])
	for _, kind := range kinds {
		v := median(through[kind])
		fmt.Printf("%-10s %9.0f envelopes a second, lost %5.1f %%; client and server take %4.1f %% of the processors\n", kind, v, 100*(1-v/base), 100*share[kind])
	}
}

// during runs a client for a round, or waits as long without one.
func during(url string) (time.Duration, error) {
	start := time.Now()
	if url == "" {
		time.Sleep(round)
		return time.Since(start), nil
	}
	c := exec.Command(os.Args[0], "-client", url) //nolint:gosec,noctx // itself
	c.Stderr = os.Stderr
	err := c.Run()
	return time.Since(start), err
}

// used is the processor time of this process and its children so far.
func used() (d time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var u syscall.Rusage
		_ = syscall.Getrusage(who, &u)
		d += time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	return d
}

func median(v []float64) float64 {
	s := slices.Sorted(slices.Values(v))
	return s[len(s)/2]
}
