package shedder_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

func newCPU(t *testing.T, c shedder.CPUConfig) *shedder.CPU {
	t.Helper()
	p, err := shedder.NewCPU(c)
	require.NoError(t, err)
	return p
}

// groupFiles are the files of a control group.
type groupFiles struct {
	fs fstest.MapFS
	v1 bool
}

func newGroup(v1 bool, quota float64) *groupFiles {
	g := &groupFiles{fs: fstest.MapFS{}, v1: v1}
	us := fmt.Sprint(int(quota * 100_000))
	if v1 {
		g.set("proc/self/cgroup", "4:cpu,cpuacct:/box\n")
		g.set("sys/fs/cgroup/cpu,cpuacct/box/cpu.cfs_quota_us", us)
		g.set("sys/fs/cgroup/cpu,cpuacct/box/cpu.cfs_period_us", "100000")
	} else {
		g.set("proc/self/cgroup", "0::/\n")
		g.set("sys/fs/cgroup/cpu.max", us+" 100000")
	}
	return g
}

func (g *groupFiles) set(name, text string) { g.fs[name] = &fstest.MapFile{Data: []byte(text)} }

func (g *groupFiles) use(d time.Duration) {
	if g.v1 {
		g.set("sys/fs/cgroup/cpu,cpuacct/box/cpuacct.usage", fmt.Sprint(int64(d)))
		return
	}
	g.set("sys/fs/cgroup/cpu.stat", fmt.Sprintf("usage_usec %d\n", d.Microseconds()))
}

// A quota of 4 processors and a threshold of 0.9: users could not tell what
// their threshold was relative to, and work was refused far from the limit.
func TestB037_ThresholdIsRelativeToTheQuota(t *testing.T) {
	for name, v1 := range map[string]bool{"version 1": true, "version 2": false} {
		t.Run(name, func(t *testing.T) {
			g := newGroup(v1, 4)
			s := newShedder(t, shedder.Config{Policy: newCPU(t, shedder.CPUConfig{Files: g.fs, Threshold: 0.9})})
			var now, used time.Duration
			run := func(processors float64, load shedder.Load) (v shedder.Verdict) {
				for range 20 {
					now += 100 * milli
					used += time.Duration(processors * float64(100*milli))
					g.use(used)
					v = s.Decide(&shedder.Request{Now: now, Load: load})
				}
				return v
			}
			busy := shedder.Load{Waiting: 100, Busy: 8, Concurrency: 8}
			require.Equal(t, shedder.Admit, run(1, busy).Action)
			st := s.State(now)
			require.Zero(t, st.Shed, "a quarter of the quota is used")
			require.True(t, st.CPU.Known)
			require.InDelta(t, 1, st.CPU.Usage, 0.01)
			require.Equal(t, 4.0, st.CPU.Quota)
			require.InDelta(t, 3.6, st.CPU.Threshold, 1e-9)

			require.Equal(t, shedder.Admit, run(3.9, shedder.Load{Busy: 2, Concurrency: 8}).Action, "little is in hand")
			v := run(3.9, busy)
			require.Equal(t, shedder.Refuse, v.Action)
			require.Equal(t, shedder.RuleCPU, v.Rule)
			require.Equal(t, reason.Shed, v.Reason)
			require.InDelta(t, 2*8*0.25, v.Limit, 0.1, "a quarter of what is above the threshold is left")
			require.Equal(t, 108.0, v.Value)
			require.InDelta(t, 3.9, s.State(now).CPU.Usage, 0.01)

			run(0.5, busy)
			require.Equal(t, shedder.Admit, run(0.5, busy).Action, "it recovers by itself")
		})
	}
}

// The use is above the quota where throttling is late, by a factor of hundreds
// with a small quota on a large machine: nothing may overflow or stop for good.
func TestCPUUseOverTheQuotaLetsSomethingIn(t *testing.T) {
	g := newGroup(false, 0.1)
	c := newCPU(t, shedder.CPUConfig{Files: g.fs})
	var now, used time.Duration
	for range 20 {
		now += 100 * milli
		used += 48 * 100 * milli
		g.use(used)
		require.Equal(t, shedder.Admit, c.Admit(&shedder.Request{Now: now, Concurrency: 4}).Action)
	}
	v := c.Admit(&shedder.Request{Now: now, Busy: 4, Concurrency: 4})
	require.Equal(t, shedder.Refuse, v.Action)
	require.Equal(t, 1.0, v.Limit)
}

// Systems without control groups, with files that make no sense, or with none.
func TestCPUUnknownNeverSheds(t *testing.T) {
	busy := shedder.Load{Waiting: 1000, Busy: 8, Concurrency: 8}
	for name, change := range map[string]func(*groupFiles){
		"no files":     func(g *groupFiles) { clear(g.fs) },
		"no quota":     func(g *groupFiles) { g.set("sys/fs/cgroup/cpu.max", "max 100000") },
		"zero quota":   func(g *groupFiles) { g.set("sys/fs/cgroup/cpu.max", "0 100000") },
		"no use":       func(g *groupFiles) { delete(g.fs, "sys/fs/cgroup/cpu.stat") },
		"stuck at 0":   func(g *groupFiles) { g.use(0) },
		"goes back":    func(g *groupFiles) { g.use(time.Duration(1e9 - len(g.fs["sys/fs/cgroup/cpu.stat"].Data))) },
		"not a number": func(g *groupFiles) { g.set("sys/fs/cgroup/cpu.stat", "usage_usec NaN") },
	} {
		t.Run(name, func(t *testing.T) {
			g := newGroup(false, 1)
			c := newCPU(t, shedder.CPUConfig{Files: g.fs})
			for i := range 30 {
				g.use(time.Hour)
				change(g)
				require.Equal(t, shedder.Admit, c.Admit(&shedder.Request{Now: time.Duration(i) * 100 * milli, Load: busy}).Action)
			}
		})
	}
}

// source is a CPUSource that the test sets.
type source struct {
	used  time.Duration
	quota float64
	err   error
	asked int
	panic bool
}

func (s *source) CPU() (time.Duration, float64, string, error) {
	s.asked++
	if s.panic {
		panic("source")
	}
	return s.used, s.quota, "test", s.err
}

func TestCPUSamplesAtMostEvery100ms(t *testing.T) {
	src := &source{quota: 1}
	c := newCPU(t, shedder.CPUConfig{Source: src})
	for i := range 1000 {
		c.Admit(&shedder.Request{Now: time.Duration(i) * milli})
	}
	require.Equal(t, 10, src.asked)
	for range 1000 {
		c.Admit(&shedder.Request{Now: 999 * milli}) // the clock stands
	}
	require.Equal(t, 10, src.asked)
}

func TestCPUBadInput(t *testing.T) {
	for _, threshold := range []float64{-1, 1, 95, math.NaN(), math.Inf(1)} {
		_, err := shedder.NewCPU(shedder.CPUConfig{Threshold: threshold})
		require.ErrorIs(t, err, shedder.ErrInvalid)
		require.ErrorContains(t, err, "Threshold")
	}
	src := &source{quota: 1, used: 10 * time.Hour}
	c := newCPU(t, shedder.CPUConfig{Source: src})
	busy := shedder.Load{Waiting: 1000, Busy: 8, Concurrency: 8}
	now := time.Duration(0)
	admit := func(passed, used time.Duration) shedder.Action {
		now += passed
		src.used += used
		return c.Admit(&shedder.Request{Now: now, Load: busy}).Action
	}
	full := func() {
		for range 20 {
			admit(100*milli, 100*milli)
		}
		require.Equal(t, shedder.Refuse, admit(milli, milli))
	}
	full()
	require.Equal(t, shedder.Admit, admit(-time.Hour, milli), "a clock that jumped back: not known any more")
	full()
	for _, quota := range []float64{0, -1, math.NaN(), math.Inf(1)} {
		src.quota = quota
		require.Equal(t, shedder.Admit, admit(100*milli, 100*milli), "quota %v", quota)
		src.quota = 1
		full()
	}
	src.err = errors.New("broken")
	require.Equal(t, shedder.Admit, admit(100*milli, 100*milli))
	var st shedder.State
	c.Inspect(now, &st)
	require.Equal(t, shedder.CPUState{Fault: "broken"}, st.CPU)
	src.err = nil
	full()
	require.Equal(t, shedder.Admit, admit(100*milli, -time.Hour), "another group's count")
	full()

	s := newShedder(t, shedder.Config{Policy: c})
	src.panic = true
	for range 10 {
		require.Equal(t, shedder.Admit, s.Decide(&shedder.Request{Now: now + 100*milli, Load: busy}).Action)
	}
	require.EqualValues(t, 1, s.State(now).Panics, "the next sample is not due")
}

// More at once would only lift the brake.
func TestARefusalForTheProcessorsAsksForNoMoreConcurrency(t *testing.T) {
	err := &shedder.RefusedError{Rule: shedder.RuleCPU, Reason: reason.Shed, Limit: 6, Value: 7, RetryAfter: 100 * milli}
	require.EqualError(t, err, "shedder: refused (shed, rule cpu): 7 waiting or in service against the limit 6; retry after 100ms, send less or give it more processors")
}

func TestCPUInAChain(t *testing.T) {
	src := &source{quota: 2}
	first := &script{}
	s := newShedder(t, shedder.Config{Policy: newChain(t, first, newCPU(t, shedder.CPUConfig{Source: src}))})
	r := &shedder.Request{Waiting: 30, Busy: 2, Concurrency: 2}
	for range 30 {
		r.Now += 100 * milli
		src.used += 200 * milli
		s.Decide(r)
	}
	require.Equal(t, "chain(script,cpu)", s.State(r.Now).Policy)
	require.Equal(t, shedder.RuleCPU, s.State(r.Now).Last.Rule)
	require.EqualValues(t, first.undone, s.State(r.Now).Shed)
	require.Positive(t, first.undone)
}

// Publishers read the clock before they take the lock of the shedder.
func TestCPUBearsRequestsThatOvertakeEachOther(t *testing.T) {
	g := newGroup(false, 1)
	c := newCPU(t, shedder.CPUConfig{Files: g.fs})
	busy := shedder.Load{Waiting: 100, Busy: 8, Concurrency: 8}
	for now := time.Second; now < 2*time.Second; now += 10 * milli {
		g.use(now)
		for _, at := range []time.Duration{now, now - time.Microsecond, now - 50*milli} {
			v := c.Admit(&shedder.Request{Now: at, Load: busy})
			require.Equal(t, now >= 1100*milli, v.Action == shedder.Refuse, "at %v: known from the second sample on", at)
		}
	}
}

// The count of another group has begun at another time: the difference is no use of processors.
func TestCPUDoesNotCompareTheCountsOfTwoGroups(t *testing.T) {
	g := &groupFiles{fs: fstest.MapFS{}}
	g.set("proc/self/cgroup", "0::/box\n")
	g.set("sys/fs/cgroup/box/cpu.max", "400000 100000")
	c := newCPU(t, shedder.CPUConfig{Files: g.fs})
	busy := shedder.Load{Waiting: 100, Busy: 8, Concurrency: 8}
	for now := time.Duration(0); now < 10*time.Second; now += 100 * milli {
		if now == time.Second {
			g.set("sys/fs/cgroup/cpu.max", "200000 100000")
		}
		g.set("sys/fs/cgroup/box/cpu.stat", fmt.Sprintf("usage_usec %d\n", now.Microseconds()/10))
		g.use(24*time.Hour + now/10)
		require.Equal(t, shedder.Admit, c.Admit(&shedder.Request{Now: now, Load: busy}).Action, "at %v", now)
	}
	var st shedder.State
	c.Inspect(10*time.Second, &st)
	require.InDelta(t, 2, st.CPU.Quota, 1e-9)
	require.InDelta(t, 0.1, st.CPU.Usage, 0.001)
}

// The parent counts the siblings, too, so of two equal quotas it is the one that runs out.
func TestCPUGoesByTheParentOfAGroupWithTheSameQuota(t *testing.T) {
	g := newGroup(false, 2)
	g.set("proc/self/cgroup", "0::/box\n")
	g.set("sys/fs/cgroup/box/cpu.max", "200000 100000")
	c := newCPU(t, shedder.CPUConfig{Files: g.fs})
	busy := shedder.Load{Waiting: 100, Busy: 8, Concurrency: 8}
	for now := time.Duration(0); now < time.Second; now += 100 * milli {
		g.set("sys/fs/cgroup/box/cpu.stat", fmt.Sprintf("usage_usec %d\n", now.Microseconds()))
		g.use(2 * now)
		require.Equal(t, now > 0, c.Admit(&shedder.Request{Now: now, Load: busy}).Action == shedder.Refuse, "at %v", now)
	}
}

// The use is that of all processors, so none may be missing from the quota.
func TestCPUCountsAllProcessorsOfALargeMachine(t *testing.T) {
	const processors = 1920
	var each strings.Builder
	for i := range processors {
		fmt.Fprintf(&each, "cpu%d 138863900 228883 40467300 86189700 395900 0 1103200 14839 0 0\n", i)
	}
	g := &groupFiles{fs: fstest.MapFS{}}
	c := newCPU(t, shedder.CPUConfig{Files: g.fs})
	busy := shedder.Load{Waiting: 100, Busy: 8, Concurrency: 8}
	for i := range 2 {
		g.set("proc/stat", fmt.Sprintf("cpu  %d 0 0 0\n%s", i*100*processors/2, &each))
		require.Equal(t, shedder.Admit, c.Admit(&shedder.Request{Now: time.Duration(i) * time.Second, Load: busy}).Action, "half are idle")
	}
	var st shedder.State
	c.Inspect(time.Second, &st)
	require.InDelta(t, processors, st.CPU.Quota, 1e-9)
}

// A hundred busy processors use more time in three years than a Duration holds.
func TestCPUUseIsKnownBeyond292YearsOfProcessorTime(t *testing.T) {
	const perSample = uint64(400 * milli)
	for source, use := range map[string]func(g *groupFiles, ns uint64){
		"cgroup v1": func(g *groupFiles, ns uint64) { g.set("sys/fs/cgroup/cpu,cpuacct/box/cpuacct.usage", fmt.Sprint(ns)) },
		"cgroup v2": func(g *groupFiles, ns uint64) { g.set("sys/fs/cgroup/cpu.stat", fmt.Sprintln("usage_usec", ns/1e3)) },
		"machine": func(g *groupFiles, ns uint64) {
			g.set("proc/stat", fmt.Sprintf("cpu %d 0 5000 0\ncpu0\ncpu1\ncpu2\ncpu3\n", ns/1e7-5000))
		},
	} {
		for _, first := range []uint64{math.MaxInt64 - 5*perSample, math.MaxInt64 + 1<<60} {
			t.Run(fmt.Sprint(source, "/", first), func(t *testing.T) {
				g := newGroup(source == "cgroup v1", 4)
				c := newCPU(t, shedder.CPUConfig{Files: g.fs})
				var st shedder.State
				for i := range uint64(10) {
					now := time.Duration(i) * 100 * milli
					use(g, first+i*perSample)
					c.Admit(&shedder.Request{Now: now})
					c.Inspect(now, &st)
					require.Less(t, st.CPU.Usage, 4.01, "at %v", now)
				}
				require.True(t, st.CPU.Known, st.CPU.Fault)
				require.Equal(t, source, st.CPU.Source)
				require.InDelta(t, 4, st.CPU.Usage, 0.01)
			})
		}
	}
}
