package prometheus_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// deploy is where what users take is.
const deploy = "../../deploy/"

// program returns the path of a program, or skips the test; where CI is set it
// fails, so that nothing is skipped unseen.
func program(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err == nil {
		return path
	}
	text := name + " is not on PATH; Debian has it in the package prometheus"
	if os.Getenv("CI") != "" {
		t.Fatal(text)
	}
	t.Skip(text)
	return ""
}

// server is a running Prometheus.
type server struct {
	url    string
	native bool
}

// start runs a Prometheus that scrapes target four times a second and evaluates the
// rules in deploy, until the test ends.
func start(t *testing.T, target string, native bool) *server {
	t.Helper()
	path := program(t, "prometheus")
	dir := t.TempDir()
	rules, err := filepath.Abs(deploy + "prometheus/seda.rules.yml")
	require.NoError(t, err)
	config := filepath.Join(dir, "prometheus.yml")
	configure := func(more string) {
		require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, `
global: {scrape_interval: 250ms, scrape_timeout: 250ms, evaluation_interval: 1s}
rule_files: [%q]
scrape_configs: [{job_name: seda, static_configs: [{targets: [%q]}]%s}]
`, rules, target, more), 0o600))
	}
	args := []string{"--config.file=" + config, "--storage.tsdb.path=" + filepath.Join(dir, "data"), "--web.listen-address=127.0.0.1:0"}
	if !native {
		configure("")
	} else if configure(", scrape_native_histograms: true"); exec.Command(program(t, "promtool"), "check", "config", config).Run() != nil {
		configure("") // before version 3.8 there is no such setting; after it the flag does nothing
		args = append(args, "--enable-feature=native-histograms")
	}
	cmd := exec.Command(path, args...)
	log, err := os.Create(filepath.Join(dir, "log"))
	require.NoError(t, err)
	cmd.Stdout, cmd.Stderr = log, log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("prometheus said:\n%s", text)
		}
		_ = log.Close()
	})
	s := &server{url: "http://" + listensOn(t, log.Name()), native: native}
	s.until(t, "up == 1", func(v []value) bool { return len(v) == 1 })
	return s
}

// listensOn reads the address from a server's log. One that was chosen for it could be taken before it starts.
func listensOn(t *testing.T, log string) string {
	t.Helper()
	line := regexp.MustCompile(`"Listening on".* address=(\S+)\s`)
	var found [][]byte
	require.True(t, poll(func() bool {
		text, _ := os.ReadFile(log) // what cannot be read has no address
		found = line.FindSubmatch(text)
		return found != nil
	}), "prometheus does not listen")
	return string(found[1])
}

// value is one series of an answer.
type value struct {
	labels map[string]string
	v      float64
}

// get reads a path of the server's API into data.
func (s *server) get(ctx context.Context, path string, data any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+path, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // it was read to its end
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	answer := struct {
		Data  any    `json:"data"`
		Error string `json:"error"`
	}{Data: data}
	if err := json.Unmarshal(text, &answer); err != nil {
		return fmt.Errorf("%s: %w", resp.Status, err)
	}
	if answer.Error != "" {
		return fmt.Errorf("%s: %s", path, answer.Error)
	}
	return nil
}

// query evaluates an expression now.
func (s *server) query(ctx context.Context, expr string) ([]value, error) {
	var data struct {
		Result []struct {
			Metric map[string]string `json:"metric"`
			Value  []any             `json:"value"`
		} `json:"result"`
	}
	if err := s.get(ctx, "/api/v1/query?query="+url.QueryEscape(expr), &data); err != nil {
		return nil, err
	}
	var out []value
	for _, r := range data.Result {
		if len(r.Value) != 2 {
			return nil, fmt.Errorf("%s: %v is no number", expr, r)
		}
		text, _ := r.Value[1].(string)
		v, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, err
		}
		out = append(out, value{r.Metric, v})
	}
	return out, nil
}

// until asks until the answer is good; the test ends if it never is, since a server
// that is gone would let each later question wait as long.
func (s *server) until(t *testing.T, expr string, good func([]value) bool) {
	t.Helper()
	var last []value
	var err error
	if !poll(func() bool {
		last, err = s.query(t.Context(), expr)
		return err == nil && good(last)
	}) {
		t.Fatalf("native histograms %v: %s is %v, %v", s.native, expr, last, err)
	}
}

// poll calls f until it is true. The bound is for what never comes, not for what is slow.
func poll(f func() bool) bool {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for range 300 {
		if f() {
			return true
		}
		<-tick.C
	}
	return false
}
