package cpu_test

import (
	"maps"
	"os"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/cpu"
)

func files(of map[string]string) fstest.MapFS {
	out := fstest.MapFS{}
	for name, text := range of {
		out[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return out
}

const stat = "cpu  100 10 50 9999 777 5 6 7 40 30\ncpu0 1 2 3\ncpu1 1 2 3\nintr 5\n"

// Of four processors the first two are idle.
const halfBusy = "cpu  500 0 0 900\ncpu0 0 0 0 400\ncpu1 0 0 0 400\ncpu2 200 0 0 50\ncpu3 300 0 0 50\n"

func TestReadWithinACpuset(t *testing.T) {
	const one, two = "sys/fs/cgroup/cpuset/box/cpuset.effective_cpus", "sys/fs/cgroup/pod/cpuset.cpus.effective"
	own, whole := cpu.Sample{Used: 5 * time.Second, Quota: 2, Source: "cpuset"}, cpu.Sample{Used: 5 * time.Second, Quota: 4, Source: "machine"}
	for name, c := range map[string]struct {
		groups, file, set string
		want              cpu.Sample
	}{
		"version 1":                     {"4:cpu:/\n3:cpuset:/box\n0::/\n", one, "2-3\n", own},
		"version 2, set by the parent":  {"0::/pod/box\n", two, "2,3\n", own},
		"the path is the host's":        {"0::/../../pod\n", "sys/fs/cgroup/cpuset.cpus.effective", "2-3\n", own},
		"idle beside busy ones":         {"0::/pod\n", two, "0\n", cpu.Sample{Quota: 1, Source: "cpuset"}},
		"all":                           {"0::/pod\n", two, "0-3\n", whole},
		"numbered anew for a container": {"0::/pod\n", two, "2-5\n", whole},
		"empty":                         {"0::/pod\n", two, "\n", whole},
		"no list":                       {"0::/pod\n", two, "3-2\n", whole},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := cpu.New(files(map[string]string{"proc/self/cgroup": c.groups, c.file: c.set, "proc/stat": halfBusy})).Read()
			require.NoError(t, err)
			require.Equal(t, c.want, got)
		})
	}
}

// A quota above the cpuset is never reached.
func TestAQuotaEndsAtTheCpuset(t *testing.T) {
	const one, two = "sys/fs/cgroup/cpuset/cpuset.effective_cpus", "sys/fs/cgroup/cpuset.cpus.effective"
	for name, c := range map[string]struct {
		groups string
		sets   map[string]string
		want   float64
	}{
		"version 1":              {"4:cpu:/box\n3:cpuset:/box\n", map[string]string{one: "2-3\n"}, 2},
		"version 2":              {"0::/\n", map[string]string{two: "2-3\n"}, 2},
		"the quota is less":      {"0::/\n", map[string]string{two: "0-5\n"}, 4},
		"siblings have more":     {"0::/box\n", map[string]string{two: "0-7\n", "sys/fs/cgroup/box/cpuset.cpus.effective": "2-3\n"}, 4},
		"it has its own ones":    {"0::/box\n", map[string]string{two: "0\n", "sys/fs/cgroup/box/cpuset.cpus.effective": "1-7\n"}, 4},
		"the hierarchies differ": {"4:cpu:/box\n3:cpuset:/other\n", map[string]string{one: "2-3\n"}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			of := map[string]string{
				"proc/self/cgroup": c.groups, "sys/fs/cgroup/cpu.max": "400000 100000", "sys/fs/cgroup/cpu.stat": "usage_usec 1\n",
				"sys/fs/cgroup/cpu/cpu.cfs_quota_us": "400000", "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000", "sys/fs/cgroup/cpuacct/cpuacct.usage": "1",
			}
			maps.Copy(of, c.sets)
			got, err := cpu.New(files(of)).Read()
			require.NoError(t, err)
			require.InDelta(t, c.want, got.Quota, 1e-9)
		})
	}
}

// Mounted apart, cpu and cpuacct each have groups of their own. The use must be of a group that this process is in.
func TestTheUseOfStrangersIsNotHeldAgainstAQuota(t *testing.T) {
	machine := cpu.Sample{Used: 1780 * time.Millisecond, Quota: 2, Source: "machine"}
	own := cpu.Sample{Used: 7, Quota: 0.5, Source: "cgroup v1"}
	for name, c := range map[string]struct {
		groups, quotaAt string
		uses            map[string]string
		want            cpu.Sample
	}{
		"another name":                 {"4:cpu:/limited\n3:cpuacct:/app\n", "/limited", map[string]string{"": "900", "/app": "7"}, machine},
		"strangers have the name":      {"4:cpu:/limited\n3:cpuacct:/app\n", "/limited", map[string]string{"/limited": "900", "/app": "7"}, machine},
		"the quota is the parent's":    {"4:cpu:/limited/a\n3:cpuacct:/app\n", "/limited", map[string]string{"": "900", "/app": "7"}, machine},
		"a name that begins alike":     {"4:cpu:/pod\n3:cpuacct:/pod2\n", "/pod", map[string]string{"/pod": "900", "/pod2": "7"}, machine},
		"moved within a container":     {"4:cpu:/moved\n3:cpuacct:/\n", "", map[string]string{"": "7"}, own},
		"a parent in common":           {"4:cpu:/pod/a\n3:cpuacct:/pod/b\n", "/pod", map[string]string{"/pod": "7", "/pod/b": "1"}, own},
		"counted more finely":          {"4:cpu:/pod\n3:cpuacct:/pod/b\n", "/pod", map[string]string{"/pod": "7", "/pod/b": "1"}, own},
		"both paths are the host's":    {"4:cpu:/docker/1\n3:cpuacct:/system/1\n", "", map[string]string{"": "7"}, own},
		"counted with the machine":     {"4:cpu:/limited\n3:cpuacct:/\n", "/limited", map[string]string{"": "900", "/limited": "0"}, machine},
		"counted with others":          {"4:cpu:/pod/a\n3:cpuacct:/pod\n", "/pod/a", map[string]string{"/pod": "900", "/pod/a": "0"}, machine},
		"a container in no such group": {"4:cpu:/docker/1\n3:cpuacct:/\n", "", map[string]string{"": "900"}, machine},
	} {
		t.Run(name, func(t *testing.T) {
			at := "sys/fs/cgroup/cpu" + c.quotaAt
			of := map[string]string{"proc/self/cgroup": c.groups, "proc/stat": stat, at + "/cpu.cfs_quota_us": "50000", at + "/cpu.cfs_period_us": "100000"}
			of["sys/fs/cgroup/cpu/moved/cpu.cfs_quota_us"] = "-1"
			for group, used := range c.uses {
				of["sys/fs/cgroup/cpuacct"+group+"/cpuacct.usage"] = used
			}
			got, err := cpu.New(files(of)).Read()
			require.NoError(t, err)
			require.Equal(t, c.want, got)
		})
	}
}

// Kubernetes takes processors out of the shared set whenever a pod gets some of its own.
func TestTheUsesOfTwoCpusetsAreNotCompared(t *testing.T) {
	const set = "sys/fs/cgroup/cpuset.cpus.effective"
	fs := files(map[string]string{"proc/self/cgroup": "0::/\n", set: "0-1\n", "proc/stat": halfBusy})
	r := cpu.New(fs)
	used, _, _, err := r.CPU()
	fs[set].Data = []byte("1-2\n")
	for i := 0; err == nil && i < 1000; i++ {
		require.Zero(t, used)
		used, _, _, err = r.CPU()
	}
	require.ErrorIs(t, err, cpu.ErrUnknown)
	used, _, _, err = r.CPU()
	require.NoError(t, err)
	require.Equal(t, 2*time.Second, used)
}

func TestRead(t *testing.T) {
	machine := cpu.Sample{Used: 1780 * time.Millisecond, Quota: 2, Source: "machine"}
	for name, c := range map[string]struct {
		files map[string]string
		want  cpu.Sample
		fault string
	}{
		"version 2": {files: map[string]string{
			"proc/self/cgroup":      "0::/\n",
			"sys/fs/cgroup/cpu.max": "400000 100000\n", "sys/fs/cgroup/cpu.stat": "usage_usec 1500000\nuser_usec 1\n",
		}, want: cpu.Sample{Used: 1500 * time.Millisecond, Quota: 4, Source: "cgroup v2"}},
		"version 2, the tightest level counts, with its use": {files: map[string]string{
			"proc/self/cgroup":              "0::/pod/box\n",
			"sys/fs/cgroup/pod/box/cpu.max": "300000 100000\n", "sys/fs/cgroup/pod/box/cpu.stat": "usage_usec 1\n",
			"sys/fs/cgroup/pod/cpu.max": "150000 100000\n", "sys/fs/cgroup/pod/cpu.stat": "usage_usec 2\n",
		}, want: cpu.Sample{Used: 2 * time.Microsecond, Quota: 1.5, Source: "cgroup v2"}},
		"version 2, the path is the host's": {files: map[string]string{
			"proc/self/cgroup":      "0::/../../kubepods/box\n",
			"sys/fs/cgroup/cpu.max": "10000 100000\n", "sys/fs/cgroup/cpu.stat": "usage_usec 7\n",
		}, want: cpu.Sample{Used: 7 * time.Microsecond, Quota: 0.1, Source: "cgroup v2"}},
		"a quota above the machine is none": {files: map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/devices/system/cpu/online": "0-1,4,6-7\n",
			"sys/fs/cgroup/cpu.max": "9900000 100000\n", "sys/fs/cgroup/cpu.stat": "usage_usec 7\n",
		}, want: cpu.Sample{Used: 7 * time.Microsecond, Quota: 5, Source: "cgroup v2"}},
		"version 1": {files: map[string]string{
			"proc/self/cgroup": "5:memory:/x\n4:cpu,cpuacct:/box\n0::/\n",
			"sys/fs/cgroup/cpu,cpuacct/box/cpu.cfs_quota_us": "250000\n", "sys/fs/cgroup/cpu,cpuacct/box/cpu.cfs_period_us": "100000\n",
			"sys/fs/cgroup/cpu,cpuacct/box/cpuacct.usage": "123\n",
		}, want: cpu.Sample{Used: 123, Quota: 2.5, Source: "cgroup v1"}},
		"version 1, mounted apart, the path is the host's": {files: map[string]string{
			"proc/self/cgroup":                   "4:cpu:/docker/1\n3:cpuacct:/docker/1\n",
			"sys/fs/cgroup/cpu/cpu.cfs_quota_us": "50000", "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000",
			"sys/fs/cgroup/cpuacct/cpuacct.usage": "99",
		}, want: cpu.Sample{Used: 99, Quota: 0.5, Source: "cgroup v1"}},
		"both, without a quota in version 1": {files: map[string]string{
			"proc/self/cgroup":                           "4:cpu,cpuacct:/\n0::/\n",
			"sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us": "-1\n",
			"sys/fs/cgroup/cpu.max":                      "100000 100000\n", "sys/fs/cgroup/cpu.stat": "usage_usec 3\n",
		}, want: cpu.Sample{Used: 3 * time.Microsecond, Quota: 1, Source: "cgroup v2"}},
		"no quota": {files: map[string]string{
			"proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/cpu.max": "max 100000\n", "sys/fs/cgroup/a/cpu.stat": "usage_usec 3\n",
			"proc/stat": stat,
		}, want: machine},
		"no control groups": {files: map[string]string{"proc/stat": stat}, want: machine},
		"a quota that makes no sense": {files: map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "0 0\n", "sys/fs/cgroup/cpu.stat": "usage_usec 3\n", "proc/stat": stat,
		}, want: machine},
		"a use that makes no sense": {files: map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "100000 100000\n", "sys/fs/cgroup/cpu.stat": "usage_usec -3\n", "proc/stat": stat,
		}, want: machine},
		"a use beyond counting": {files: map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "100000 100000\n", "sys/fs/cgroup/cpu.stat": "usage_usec 9223372036854775807\n",
		}, fault: "proc/stat"},
		"no lines that we know": {files: map[string]string{"proc/self/cgroup": "\n::\nx\n", "proc/stat": "intr 5\n"}, fault: "makes no sense"},
		"no number":             {files: map[string]string{"proc/stat": "cpu x\n"}, fault: `a use of "x"`},
		"nothing":               {fault: "proc/stat"},
	} {
		t.Run(name, func(t *testing.T) {
			r := cpu.New(files(c.files))
			for range 2 {
				got, err := r.Read()
				require.Equal(t, c.want, got)
				if c.fault == "" {
					require.NoError(t, err)
					continue
				}
				require.ErrorIs(t, err, cpu.ErrUnknown)
				require.ErrorContains(t, err, c.fault)
			}
		})
	}
}

func TestReadWithoutFiles(t *testing.T) {
	_, _, _, err := cpu.New(nil).CPU()
	require.ErrorIs(t, err, cpu.ErrUnknown)
}

func TestReadFollowsChanges(t *testing.T) {
	fs := files(map[string]string{
		"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "100000 100000\n", "sys/fs/cgroup/cpu.stat": "usage_usec 3\n", "proc/stat": stat,
	})
	r := cpu.New(fs)
	read := func() (cpu.Sample, error) { return r.Read() }
	s, err := read()
	require.NoError(t, err)
	require.Equal(t, 1.0, s.Quota)
	fs["sys/fs/cgroup/cpu.max"].Data = []byte("200000 100000\n")
	s, err = read()
	require.NoError(t, err)
	require.Equal(t, 2.0, s.Quota, "a quota that was changed counts at once")

	delete(fs, "sys/fs/cgroup/cpu.stat")
	_, err = read()
	require.ErrorIs(t, err, cpu.ErrUnknown)
	s, err = read()
	require.NoError(t, err)
	require.Equal(t, "machine", s.Source, "the files are looked for anew")

	fs["sys/fs/cgroup/cpu.stat"] = &fstest.MapFile{Data: []byte("usage_usec 3\n")}
	for range 64 {
		s, err = read()
		require.NoError(t, err)
	}
	require.Equal(t, "cgroup v2", s.Source, "now and then they are looked for without need")
}

func TestReadThisSystem(t *testing.T) {
	r := cpu.New(os.DirFS("/"))
	s, err := r.Read()
	if err != nil {
		t.Skip(err) // not Linux
	}
	require.Positive(t, s.Quota)
	again, err := r.Read()
	require.NoError(t, err)
	require.GreaterOrEqual(t, again.Used, s.Used)
	t.Logf("%+v", again)
}

func FuzzRead(f *testing.F) {
	f.Add("0::/a\n", "100000 100000", "usage_usec 5\n", stat, "0-3")
	f.Add("4:cpu:/..\n", "max", "", "cpu", "1-")
	f.Fuzz(func(t *testing.T, group, most, used, machine, online string) {
		of := map[string]string{
			"proc/self/cgroup": group, "proc/stat": machine, "sys/devices/system/cpu/online": online,
			"sys/fs/cgroup/cpu.max": most, "sys/fs/cgroup/cpu.stat": used,
			"sys/fs/cgroup/cpu/cpu.cfs_quota_us": most, "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000",
			"sys/fs/cgroup/cpuacct/cpuacct.usage": used, "sys/fs/cgroup/cpuset.cpus.effective": online,
		}
		s, err := cpu.New(files(of)).Read()
		if err == nil && (s.Used < 0 || !(s.Quota > 0)) {
			t.Fatalf("%+v", s)
		}
	})
}

func BenchmarkRead(b *testing.B) {
	r := cpu.New(os.DirFS("/"))
	b.ReportAllocs()
	for b.Loop() {
		_, _ = r.Read()
	}
}
