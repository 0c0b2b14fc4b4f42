//go:build linux

package kubernetes_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// serveCustomMetrics starts a Prometheus that scrapes the pods, and returns what starts the adapter with our rule.
func serveCustomMetrics(t *testing.T, p *plane, n *node) (startAdapter func() *process) {
	t.Helper()
	address, port := "127.0.0.1:"+freePort(t), freePort(t)
	config := p.write(t, "prometheus.yml", fmt.Sprintf(`
global: {scrape_interval: 1s}
scrape_configs:
  - {job_name: pods, file_sd_configs: [{files: [%[1]q]}]}
  - {job_name: again, file_sd_configs: [{files: [%[1]q]}]} # which must not double the load
`, n.targets))
	start(t, "prometheus", "--config.file="+config, "--storage.tsdb.path="+filepath.Join(p.dir, "series"), "--web.listen-address="+address)
	p.aggregate(t, "custom.metrics.k8s.io", port)
	return func() *process {
		return start(t, "prometheus-adapter", "--config="+manifests+"/prometheus-adapter/config.yaml",
			"--prometheus-url=http://"+address, "--metrics-relist-interval=2s", "--metrics-max-age=1m",
			"--bind-address=127.0.0.1", "--secure-port="+port, "--tls-cert-file="+p.cert, "--tls-private-key-file="+p.key,
			"--lister-kubeconfig="+p.kubeconfig, "--authentication-kubeconfig="+p.kubeconfig, "--authorization-kubeconfig="+p.kubeconfig)
	}
}

// processors stands in for metrics-server.
type processors struct {
	millicores atomic.Int64 // that the ready pods use together
	down       atomic.Bool
	asked      atomic.Int64 // once for each look of the autoscaler
}

func serveProcessors(t *testing.T, p *plane, n *node) *processors {
	t.Helper()
	s := &processors{}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /apis/metrics.k8s.io/v1beta1", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, `{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "metrics.k8s.io/v1beta1",
			"resources": [{"name": "pods", "namespaced": true, "kind": "PodMetrics", "verbs": ["list"]}]}`)
	})
	mux.HandleFunc("GET /apis/metrics.k8s.io/v1beta1/namespaces/default/pods", func(w http.ResponseWriter, _ *http.Request) {
		if s.asked.Add(1); s.down.Load() {
			http.Error(w, "down", http.StatusServiceUnavailable)
			return
		}
		answer(w, s.usage(n.endpoints()))
	})
	server := httptest.NewTLSServer(mux)
	t.Cleanup(server.Close)
	_, port, err := net.SplitHostPort(server.Listener.Addr().String())
	require.NoError(t, err)
	p.aggregate(t, "metrics.k8s.io", port)
	return s
}

func (s *processors) usage(of []endpoint) string {
	items := make([]string, len(of))
	for i, e := range of {
		items[i] = fmt.Sprintf(`{"metadata": {"name": %q}, "timestamp": %q, "window": "1s", "containers": [{"name": "service", "usage": {"cpu": "%dm"}}]}`,
			e.pod, time.Now().Format(time.RFC3339), s.millicores.Load()/int64(len(of)))
	}
	return `{"kind": "PodMetricsList", "apiVersion": "metrics.k8s.io/v1beta1", "items": [` + strings.Join(items, ",") + "]}"
}

func answer(w http.ResponseWriter, json string) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.WriteString(w, json) // who has gone asks again
}
