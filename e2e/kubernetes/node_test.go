//go:build linux

package kubernetes_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// podObject is what a node reads of a Pod.
type podObject struct {
	Metadata struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		Grace      int `json:"terminationGracePeriodSeconds"`
		Containers []struct {
			Args           []string `json:"args"`
			ReadinessProbe struct {
				HTTPGet struct {
					Path string `json:"path"`
				} `json:"httpGet"`
			} `json:"readinessProbe"`
		} `json:"containers"`
	} `json:"spec"`
}

// pod is the service as a process, with the arguments of its container.
type pod struct {
	podObject
	*process

	address  string // empty until it listens
	reported bool   // the API server knows that it is ready
	deleted  bool
	left     bool // it has failed a probe since, and gets no more: its port may soon be another's
}

// endpoint is a pod that passes its readiness probe.
type endpoint struct{ pod, address string }

// node stands in for the kubelet, and for what tells load balancers and Prometheus of pods.
type node struct {
	plane   *plane
	service string          // the program
	targets string          // the file that Prometheus reads
	pods    map[string]*pod // all that there have been; for the loop alone
	halt    func()          // ends the loop
	ending  sync.WaitGroup

	mu     sync.Mutex
	ready  []endpoint
	probed time.Time // when the probes began that have found them
}

func startNode(t *testing.T, p *plane) *node {
	t.Helper()
	n := &node{plane: p, service: filepath.Join(p.dir, "service"), targets: p.write(t, "targets.json", "[]"), pods: map[string]*pod{}}
	out, err := exec.Command("go", "-C", "../..", "build", "-o", n.service, "./examples/service").CombinedOutput()
	require.NoError(t, err, "%s", out)
	n.halt = every(t, 500*time.Millisecond, func() {
		if err := n.look(); err != nil { // such as for a pod that has just gone
			t.Log("the node will look again:", err)
		}
	})
	t.Cleanup(func() {
		n.halt()
		for _, p := range n.pods {
			p.kill()
		}
		n.ending.Wait()
	})
	return n
}

// every calls f at that pace, until halt has returned or the test ends.
func every(t *testing.T, pace time.Duration, f func()) (halt func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var loop sync.WaitGroup
	loop.Go(func() {
		for tick := time.Tick(pace); ctx.Err() == nil; <-tick {
			f()
		}
	})
	halt = func() { cancel(); loop.Wait() }
	t.Cleanup(halt)
	return halt
}

// look starts the pods that are new, signals those that are gone, and probes all.
func (n *node) look() error {
	text, err := n.plane.try("get", "--raw=/api/v1/pods")
	var list struct {
		Items []podObject `json:"items"`
	}
	if err := errors.Join(err, json.Unmarshal([]byte(text), &list)); err != nil {
		return err
	}
	gone := maps.Clone(n.pods)
	for _, o := range list.Items {
		name := o.Metadata.Name
		delete(gone, name)
		if n.pods[name] != nil {
			continue
		}
		args := append(o.Spec.Containers[0].Args, "--listen=127.0.0.1:0") // pods share the ports here
		running, err := launch(filepath.Join(n.plane.dir, name), n.service, args...)
		if err != nil {
			return err
		}
		n.pods[name] = &pod{podObject: o, process: running}
	}
	n.probe()
	for _, p := range gone { // after the probes: requests go on coming until the next ones, as they do in a cluster
		if p.address != "" { // before that the signal could find it without a handler
			n.terminate(p)
		}
	}
	return errors.Join(n.report(), n.writeTargets())
}

func (n *node) terminate(p *pod) {
	if p.deleted {
		return
	}
	p.deleted = true
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // one that has died shows in its exit status
	n.ending.Go(func() {
		defer time.AfterFunc(time.Duration(p.Spec.Grace)*time.Second, p.kill).Stop()
		_ = p.wait()
	})
}

var listening = regexp.MustCompile(`listening on http://(\S+)\n`)

func (n *node) probe() {
	var ready []endpoint
	began := time.Now()
	for _, name := range slices.Sorted(maps.Keys(n.pods)) {
		p := n.pods[name]
		if found := listening.FindStringSubmatch(p.said()); found != nil {
			p.address = found[1]
		}
		if p.address != "" && !p.left && status("http://"+p.address+p.Spec.Containers[0].ReadinessProbe.HTTPGet.Path) == http.StatusOK {
			ready = append(ready, endpoint{name, p.address})
		} else {
			p.left = p.deleted
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ready, n.probed = ready, began
}

func (n *node) endpoints() []endpoint {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ready
}

// freshEndpoints are none while the probes are late: a pod that has been signalled since need not serve for ever.
func (n *node) freshEndpoints() []endpoint {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.probed) > late {
		return nil
	}
	return n.ready
}

// report tells the API server of pods that have become ready.
func (n *node) report() error {
	for _, e := range n.endpoints() {
		if p := n.pods[e.pod]; !p.reported && !p.deleted {
			now := time.Now().UTC().Format(time.RFC3339)
			patch := fmt.Sprintf(`{"status": {"phase": "Running", "startTime": %q, "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": %[1]q}]}}`, now)
			if _, err := n.plane.try("patch", "pod", e.pod, "--subresource=status", "--patch="+patch); err != nil {
				return err
			}
			p.reported = true
		}
	}
	return nil
}

// writeTargets lists the pods whose annotations ask to be scraped.
func (n *node) writeTargets() error {
	groups := []map[string]any{}
	for _, e := range n.endpoints() {
		if m := n.pods[e.pod].Metadata; m.Annotations["prometheus.io/scrape"] == "true" {
			labels := map[string]string{"namespace": m.Namespace, "pod": m.Name, "__metrics_path__": m.Annotations["prometheus.io/path"]}
			groups = append(groups, map[string]any{"targets": []string{e.address}, "labels": labels})
		}
	}
	text, err := json.Marshal(groups)
	return errors.Join(err, os.WriteFile(n.targets+".new", text, 0o600), os.Rename(n.targets+".new", n.targets))
}

var summary = regexp.MustCompile(`drained: .* completed=(\d+) .* balanced=true\n`)

// drain ends all pods, requires that each there has been went down in order, and returns what they have completed.
func (n *node) drain(t *testing.T) (completed int) {
	t.Helper()
	n.halt()
	for _, p := range n.pods {
		n.terminate(p)
	}
	for name, p := range n.pods {
		assert.NoError(t, p.wait(), "%s said:\n%s", name, p.said())
		found := summary.FindStringSubmatch(p.said())
		require.NotNil(t, found, "%s said:\n%s", name, p.said())
		own, err := strconv.Atoi(found[1])
		require.NoError(t, err)
		completed += own
	}
	return completed
}
