package tune

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/sedabus/seda/tune/api"
)

// Routes is how many operations the table has.
func (a *API) Routes() int { return len(a.table()) }

// ServeOn is what Serve does once it listens.
func (a *API) ServeOn(ctx context.Context, ln net.Listener) error { return a.serve(ctx, ln, nil) }

// ServeTLSOn is ServeOn with TLS.
func (a *API) ServeTLSOn(ctx context.Context, ln net.Listener, secure *tls.Config) error {
	return a.serve(ctx, ln, secure)
}

// Gathers says whether statistics are read for streams of events.
func (a *API) Gathers() bool {
	a.hub.mu.Lock()
	defer a.hub.mu.Unlock()
	return a.hub.mu.reads
}

// Asks says whether a write of the bus's settings waits for the bus.
func (a *API) Asks() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.res["bus"].busy
}

// KeepLeases lets no lease or hold of a setting run out.
func (a *API) KeepLeases() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.closed = true
}

// OnRecord has f called with each entry of the history, under the lock of writes.
func (a *API) OnRecord(f func(api.Entry)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.recorded = f
}

// Locked says whether somebody has the lock of writes.
func (a *API) Locked() bool {
	if !a.mu.TryLock() {
		return true
	}
	a.mu.Unlock()
	return false
}

// WatchedHolds is of how many holds the end is waited for.
func (a *API) WatchedHolds() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.mu.held)
}
