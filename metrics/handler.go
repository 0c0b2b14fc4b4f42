package metrics

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/sedabus/seda/bus"
)

// Handler serves the metrics of the buses, and no others of the process, from its own registry.
// It changes nothing: any method but GET and HEAD is answered with 405. It is meant for a port
// that scrapers reach without a token. The errors are those of [Register].
func Handler(buses ...*bus.Bus) (http.Handler, error) { return HandlerFor(Options{}, buses...) }

// HandlerFor is [Handler] with options.
func HandlerFor(opts Options, buses ...*bus.Bus) (http.Handler, error) {
	reg := prometheus.NewRegistry()
	if err := Register(reg, opts, buses...); err != nil {
		return nil, err
	}
	scrape := promhttp.HandlerFor(reg, promhttp.HandlerOpts{})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "metrics are read only: use GET", http.StatusMethodNotAllowed)
			return
		}
		scrape.ServeHTTP(w, r)
	}), nil
}
