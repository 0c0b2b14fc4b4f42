package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/socket"
	"github.com/sedabus/seda/metrics"
	"github.com/sedabus/seda/tune"
)

// serveDemo serves the buses at address until release is called: the tuning API
// of the last one at the root, those of the others below their names.
func serveDemo(ctx context.Context, env *Env, address string, buses []*bus.Bus) (release func(), err error) {
	mux, end, err := demoHandler(buses)
	if err != nil {
		return nil, err
	}
	ln, server, err := listen(ctx, address)
	if err != nil {
		end()
		return nil, err
	}
	srv := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	served := make(chan struct{})
	go func() { // ends with srv.Close
		defer close(served)
		if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			say(env.Stderr, "sedactl: serve the demo: %v\n", err)
		}
	}()
	if strings.HasPrefix(server, "http") {
		say(env.Stderr, "page of the demo: %s/ui/\n", server)
	}
	say(env.Stderr, "tuning API of the demo: try sedactl top --server %s\n", server)
	return func() {
		_ = srv.Close() // nothing is left to be told
		<-served
		end()
	}, nil
}

// demoHandler serves what serveDemo does; end ends the APIs.
func demoHandler(buses []*bus.Bus) (mux *http.ServeMux, end func(), err error) {
	mux = http.NewServeMux()
	var apis []*tune.API
	end = func() {
		for _, a := range apis {
			a.Close()
		}
	}
	tuning := map[*bus.Bus]metrics.Tuning{}
	for i, b := range buses {
		a, err := tune.New(b, tune.Options{Open: true})
		if err != nil {
			end()
			return nil, nil, err
		}
		apis = append(apis, a)
		tuning[b] = a
		if i == len(buses)-1 {
			mux.Handle("/", a)
		} else {
			prefix := "/" + b.Name()
			mux.Handle(prefix+"/", http.StripPrefix(prefix, a))
		}
	}
	scrape, err := metrics.HandlerFor(metrics.Options{Tuning: tuning}, buses...)
	if err != nil {
		end()
		return nil, nil, err
	}
	mux.Handle("/metrics", scrape)
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	return mux, end, nil
}

// errOpenServer is why an address is refused.
var errOpenServer = errors.New("whoever reaches the demo may change it, so --serve takes a loopback address or a unix socket")

// checkAddress refuses what is no address on any machine.
func checkAddress(address string) error {
	if address == "unix:" {
		return errors.New("--serve unix: needs the path of the socket")
	}
	if _, _, err := net.SplitHostPort(address); err != nil && !strings.HasPrefix(address, "unix:") {
		return fmt.Errorf("--serve is %q, must be host:port or unix:/path", address)
	}
	return nil
}

// listen returns the listener and how the client calls the server.
func listen(ctx context.Context, address string) (ln net.Listener, server string, err error) {
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		if ln, err = socket.Listen(ctx, "unix", path); err != nil {
			return nil, "", fmt.Errorf("serve the demo: %w", err)
		}
		return ln, address, nil
	}
	if ln, err = socket.Listen(ctx, "tcp", address); err != nil {
		return nil, "", fmt.Errorf("serve the demo: %w", err)
	}
	if tcp, ok := ln.Addr().(*net.TCPAddr); !ok || !tcp.IP.IsLoopback() {
		return nil, "", errors.Join(errOpenServer, ln.Close())
	}
	return ln, "http://" + ln.Addr().String(), nil
}
