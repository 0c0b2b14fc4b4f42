//go:build linux

package kubernetes_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	manifests = "../../deploy/kubernetes"
	name      = "seda-service"

	// load is in workers. Two pods have 16, and at the autoscaler's 5.6 each it takes five.
	load = 26.5
)

// downWindow is how long the autoscaler waits before it removes a pod: in the long form as in its manifest.
// It is no less than the period of its policy, within which pods that were added may all go at once.
func downWindow() time.Duration {
	if os.Getenv("SEDA_LONG") != "" {
		return 5 * time.Minute
	}
	return time.Minute
}

// cluster is all that the manifests need.
type cluster struct {
	*plane

	node         *node
	cpu          *processors
	adapter      *process
	startAdapter func() *process
}

// Each step begins where the one before has ended.
func TestTheLifeOfTheDeployment(t *testing.T) {
	needPrograms(t, "etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "prometheus", "prometheus-adapter")
	c := &cluster{plane: startPlane(t)}
	c.node = startNode(t, c.plane)
	c.cpu = serveProcessors(t, c.plane, c.node)
	c.startAdapter = serveCustomMetrics(t, c.plane, c.node)
	c.adapter = c.startAdapter()
	step := func(title string, f func(*testing.T)) {
		if !t.Run(title, f) {
			t.Fatal(c.try("describe", "hpa", name))
		}
	}

	step("the manifests make two pods under the strictest security standard", c.apply)
	users := startClients(t, c.node, load)
	step("the metric of pods that refuse says what all arrivals need", func(t *testing.T) { c.overload(t, users) })
	step("pods are added until nothing is refused", func(t *testing.T) { c.scaleUp(t, users) })
	step("applying the manifests again takes no pod away", c.applyAgain)
	step("all pods are replaced under load", c.replace)
	answers := users.stop()
	step("without load it waits, and then removes one pod", c.scaleDown)
	step("without the metric it removes none, and adds some for busy processors", c.withoutMetrics)
	c.adapter = c.startAdapter()
	step("with both metrics back it goes down to two", c.backToTwo)

	completed := c.node.drain(t)
	t.Logf("%d pods gave these answers: %v", len(c.node.pods), answers)
	require.Zero(t, answers[noAnswer], "requests without an answer")
	require.LessOrEqual(t, answers[inAPause], users.excused(), "requests without an answer while the machine paused")
	require.Zero(t, answers[http.StatusInternalServerError], "requests that failed")
	require.Zero(t, answers[http.StatusServiceUnavailable], "requests that a pod gave up as it went down")
	require.GreaterOrEqual(t, completed, answers[http.StatusOK], "the pods' account and that of the clients")
	unsure := 0
	if !users.lastPause().IsZero() { // after one, work and its deadline end together
		unsure = answers[http.StatusGatewayTimeout] + answers[inAPause]
	}
	require.LessOrEqual(t, completed, answers[http.StatusOK]+unsure, "the pods' account and that of the clients")
}

func (c *cluster) apply(t *testing.T) {
	until(t, func() error { // the last thing that a new cluster gets
		_, err := c.try("get", "serviceaccount", "default")
		return err
	})
	c.kubectl(t, "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
	c.kubectl(t, "apply", "-f", manifests)
	c.tune(t, `{"maxReplicas": 2}`) // for the next step
	c.awaitPods(t, func(n int) bool { return n == 2 })
}

func (c *cluster) overload(t *testing.T, users *clients) {
	t.Helper()
	until(t, func() error {
		answers, _ := users.answers()
		got, err := c.offeredLoad(t)
		return errors.Join(err, unless(answers[http.StatusTooManyRequests] > 0, "nothing is refused: %v", answers),
			unless(math.Abs(got-load) < 0.1*load, "the offered load is %v, and the clients send %v", got, load))
	})
}

func (c *cluster) scaleUp(t *testing.T, users *clients) {
	t.Helper()
	c.kubectl(t, "apply", "-f", manifests) // with its own maxReplicas
	c.awaitPods(t, func(n int) bool { return n >= 5 })
	until(t, func() error {
		answers, streak := users.answers()
		return unless(streak >= 500, "only the last %d of %v were served", streak, answers)
	})
	t.Log(c.replicas(t), "pods")
}

func (c *cluster) applyAgain(t *testing.T) {
	before := c.replicas(t)
	// What the apply itself has left: the autoscaler would soon mend it.
	after, err := strconv.Atoi(c.kubectl(t, "apply", "-f", manifests+"/deployment.yaml", "--output=jsonpath={.spec.replicas}"))
	require.NoError(t, err)
	require.GreaterOrEqual(t, after, before)
}

func (c *cluster) replace(t *testing.T) {
	old := c.node.endpoints()
	c.kubectl(t, "rollout", "restart", "deployment", name)
	until(t, func() error {
		now := c.node.endpoints()
		return unless(!slices.ContainsFunc(now, func(e endpoint) bool { return slices.Contains(old, e) }), "of %v some are still ready: %v", old, now)
	})
	c.awaitPods(t, func(n int) bool { return n >= 5 })
}

func (c *cluster) scaleDown(t *testing.T) {
	until(t, func() error {
		got, err := c.offeredLoad(t)
		return errors.Join(err, unless(got == 0, "the offered load is still %v", got))
	})
	c.awaitReason(t, "ScaleDownStabilized")
	before := c.replicas(t)
	require.GreaterOrEqual(t, before, 5)
	if window := downWindow(); window < 5*time.Minute {
		c.tune(t, fmt.Sprintf(`{"behavior": {"scaleDown": {"stabilizationWindowSeconds": %v}}}`, window.Seconds()))
	}
	c.awaitPods(t, func(n int) bool { return n < before })
	require.Equal(t, before-1, c.replicas(t))
	c.awaitReason(t, "ScaleDownLimit")
}

func (c *cluster) withoutMetrics(t *testing.T) {
	c.adapter.kill()
	c.awaitReason(t, "FailedGetPodsMetric")
	before := c.replicas(t)
	require.Greater(t, before, 2)
	c.tune(t, `{"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0, "policies": [{"type": "Percent", "value": 100, "periodSeconds": 1}]}}}`)
	c.awaitLooks(t)
	require.Equal(t, before, c.replicas(t), "with idle processors, and nothing else to hold it back")

	c.cpu.down.Store(true)
	c.awaitLooks(t)
	require.Equal(t, before, c.replicas(t), "without either metric")

	c.cpu.millicores.Store(int64(before) * 250) // all that they have asked for
	c.cpu.down.Store(false)
	c.awaitPods(t, func(n int) bool { return n > before })
	c.cpu.millicores.Store(0)
}

func (c *cluster) backToTwo(t *testing.T) {
	c.awaitPods(t, func(n int) bool { return n == 2 })
}

// tune merges a change into the autoscaler's spec.
func (c *cluster) tune(t *testing.T, spec string) {
	t.Helper()
	c.kubectl(t, "patch", "hpa", name, "--type=merge", `--patch={"spec": `+spec+"}")
}

func (c *cluster) replicas(t *testing.T) int {
	t.Helper()
	n, err := strconv.Atoi(c.kubectl(t, "get", "deployment", name, "--output=jsonpath={.spec.replicas}"))
	require.NoError(t, err)
	return n
}

// awaitPods waits until the number that is wanted is good, and so many are ready.
func (c *cluster) awaitPods(t *testing.T, good func(n int) bool) {
	t.Helper()
	until(t, func() error {
		wanted, ready := c.replicas(t), len(c.node.endpoints())
		return unless(good(wanted) && ready == wanted, "%d pods are wanted, and %d ready", wanted, ready)
	})
}

// awaitReason waits until the autoscaler gives that reason for one of its conditions.
func (c *cluster) awaitReason(t *testing.T, reason string) {
	t.Helper()
	until(t, func() error {
		given := strings.Fields(c.kubectl(t, "get", "hpa", name, "--output=jsonpath={.status.conditions[*].reason}"))
		return unless(slices.Contains(given, reason), "the autoscaler says %v, not %s", given, reason)
	})
}

// awaitLooks waits until the autoscaler has had several chances to act.
func (c *cluster) awaitLooks(t *testing.T) {
	t.Helper()
	then := c.cpu.asked.Load() + 5
	until(t, func() error { return unless(c.cpu.asked.Load() >= then, "the autoscaler does not look") })
}

// offeredLoad is the sum over all pods, asked for as the README says.
func (c *cluster) offeredLoad(t *testing.T) (sum float64, err error) {
	t.Helper()
	readme, err := os.ReadFile(manifests + "/README.md")
	require.NoError(t, err)
	path := regexp.MustCompile(`kubectl get --raw '(.*)'`).FindSubmatch(readme)
	require.NotNil(t, path, "the README has no such command")
	text, err := c.try("get", "--raw", string(path[1]))
	if err != nil {
		return 0, err
	}
	var list struct {
		Items []struct {
			Value string `json:"value"`
		} `json:"items"`
	}
	require.NoError(t, json.Unmarshal([]byte(text), &list))
	for _, item := range list.Items {
		v, err := strconv.ParseFloat(strings.Replace(item.Value, "m", "e-3", 1), 64)
		require.NoError(t, err)
		sum += v
	}
	return sum, unless(len(list.Items) > 0, "no pod has the metric: %s", text)
}
