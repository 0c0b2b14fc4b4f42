//go:build !race

// Nothing here runs at once with anything, and the race detector would have the
// API types compiled a second time.

package kubernetes

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/stretchr/testify/require"
	apps "k8s.io/api/apps/v1"
	autoscaling "k8s.io/api/autoscaling/v2"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"
)

// read decodes a file; an unknown or repeated field fails the test.
func read[T any](t *testing.T, name string) *T {
	t.Helper()
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	out := new(T)
	require.NoError(t, yaml.UnmarshalStrict(text, out), name)
	return out
}

// manifests are all that kubectl apply -f takes from this directory.
type manifests struct {
	deployment *apps.Deployment
	service    *core.Service
	hpa        *autoscaling.HorizontalPodAutoscaler
}

func readAll(t *testing.T) manifests {
	t.Helper()
	files, err := filepath.Glob("*.y*ml")
	require.NoError(t, err)
	require.Equal(t, []string{"deployment.yaml", "hpa.yaml", "service.yaml"}, files, "a manifest that nothing here looks at")
	return manifests{
		deployment: read[apps.Deployment](t, "deployment.yaml"),
		service:    read[core.Service](t, "service.yaml"),
		hpa:        read[autoscaling.HorizontalPodAutoscaler](t, "hpa.yaml"),
	}
}

// container returns the only container.
func (m manifests) container(t *testing.T) *core.Container {
	t.Helper()
	require.Len(t, m.deployment.Spec.Template.Spec.Containers, 1)
	return &m.deployment.Spec.Template.Spec.Containers[0]
}

// args returns the service's flags by name.
func (m manifests) args(t *testing.T) map[string]string {
	t.Helper()
	out := make(map[string]string)
	for _, arg := range m.container(t).Args {
		name, value, ok := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
		require.True(t, ok, arg)
		out[name] = value
	}
	return out
}

func TestB073_ManifestsFitTogether(t *testing.T) {
	m := readAll(t)
	d, pod := m.deployment, m.deployment.Spec.Template
	require.Equal(t, "apps/v1 Deployment", d.APIVersion+" "+d.Kind)
	require.Equal(t, "v1 Service", m.service.APIVersion+" "+m.service.Kind)
	require.Equal(t, "autoscaling/v2 HorizontalPodAutoscaler", m.hpa.APIVersion+" "+m.hpa.Kind)
	require.NotEmpty(t, pod.Labels)
	require.Equal(t, pod.Labels, d.Spec.Selector.MatchLabels)
	require.Equal(t, pod.Labels, m.service.Spec.Selector)
	require.Equal(t, autoscaling.CrossVersionObjectReference{APIVersion: d.APIVersion, Kind: d.Kind, Name: d.Name}, m.hpa.Spec.ScaleTargetRef)

	c := m.container(t)
	require.Len(t, c.Ports, 1)
	port := strconv.Itoa(int(c.Ports[0].ContainerPort))
	require.Equal(t, ":"+port, m.args(t)["listen"])
	require.Equal(t, port, pod.Annotations["prometheus.io/port"])
	require.Equal(t, "true", pod.Annotations["prometheus.io/scrape"])
	named := intstr.FromString(c.Ports[0].Name)
	require.Equal(t, named, c.ReadinessProbe.HTTPGet.Port)
	require.Equal(t, named, c.LivenessProbe.HTTPGet.Port)
	require.Len(t, m.service.Spec.Ports, 1)
	require.Equal(t, named, m.service.Spec.Ports[0].TargetPort)
}

// The pod must not be killed while the service still drains.
func TestTheGracePeriodCoversTheDrain(t *testing.T) {
	m := readAll(t)
	args := m.args(t)
	lasts := func(flag string) time.Duration {
		d, err := time.ParseDuration(args[flag])
		require.NoError(t, err, flag)
		return d
	}
	period := time.Duration(*m.deployment.Spec.Template.Spec.TerminationGracePeriodSeconds) * time.Second
	require.Greater(t, period, lasts("endpoints-wait")+lasts("grace"))
	require.Greater(t, lasts("grace"), lasts("request-timeout"), "what arrives last is still answered")
}

// "No metric" must never look like "no load", and a quiet minute not like the
// end of the day.
func TestB094_TheAutoscalerIsCareful(t *testing.T) {
	m := readAll(t)
	spec := m.hpa.Spec
	require.Nil(t, m.deployment.Spec.Replicas, "an apply would undo what the autoscaler did")
	require.NotNil(t, spec.MinReplicas)
	require.GreaterOrEqual(t, *spec.MinReplicas, int32(1))
	require.Greater(t, spec.MaxReplicas, *spec.MinReplicas)
	require.NotNil(t, spec.Behavior.ScaleDown.StabilizationWindowSeconds)
	require.Positive(t, *spec.Behavior.ScaleDown.StabilizationWindowSeconds)

	require.Len(t, spec.Metrics, 2, "ours and a fallback")
	ours, fallback := spec.Metrics[0], spec.Metrics[1]
	require.Equal(t, autoscaling.PodsMetricSourceType, ours.Type)
	require.Equal(t, autoscaling.AverageValueMetricType, ours.Pods.Target.Type)
	workers, err := strconv.ParseFloat(m.args(t)["concurrency"], 64)
	require.NoError(t, err)
	require.InDelta(t, 0.7*workers, ours.Pods.Target.AverageValue.AsApproximateFloat64(), 1e-9)
	require.Equal(t, autoscaling.ResourceMetricSourceType, fallback.Type)
	requests := m.container(t).Resources.Requests
	require.Contains(t, requests, fallback.Resource.Name, "the utilisation is a share of the request")
}

// adapter is the part of prometheus-adapter's configuration that is used here.
type adapter struct {
	Rules []struct {
		SeriesQuery string `json:"seriesQuery"`
		Resources   struct {
			Overrides map[string]resource `json:"overrides"`
		} `json:"resources"`
		MetricsQuery string `json:"metricsQuery"`
	} `json:"rules"`
}

type resource struct {
	Resource string `json:"resource"`
}

// The rule hands on the series that the autoscaler asks for. That the service
// has it, and serves the probes, is tested beside the service.
func TestB073_TheAdapterHandsOnWhatTheAutoscalerAsksFor(t *testing.T) {
	metric := readAll(t).hpa.Spec.Metrics[0].Pods.Metric
	rules := read[adapter](t, filepath.Join("prometheus-adapter", "config.yaml")).Rules
	require.Len(t, rules, 1)
	rule := rules[0]
	// Prometheus adds these two labels; others would have to be the service's.
	require.Equal(t, metric.Name+`{namespace!="",pod!=""}`, rule.SeriesQuery)
	require.Equal(t, map[string]resource{"namespace": {"namespace"}, "pod": {"pod"}}, rule.Resources.Overrides)
	query, err := template.New("").Delims("<<", ">>").Parse(rule.MetricsQuery)
	require.NoError(t, err)
	var asked strings.Builder
	require.NoError(t, query.Execute(&asked, struct{ Series, LabelMatchers, GroupBy string }{metric.Name, `stage="work"`, "pod"}))
	require.Equal(t, `sum by (pod) (max by (pod, bus, stage) (`+metric.Name+`{stage="work"}))`, asked.String(), "a stage that is scraped twice counts once")
}
