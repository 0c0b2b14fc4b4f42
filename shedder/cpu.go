package shedder

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"time"

	"github.com/sedabus/seda/internal/cpu"
)

// CPUConfig configures [CPU]. The zero value is valid.
type CPUConfig struct {
	// Threshold is the fraction of the quota above which the policy limits work: above 0 and
	// below 1; 0 is the default, 0.9.
	Threshold float64
	// Files is the file system that has /proc and /sys at its root; nil is the real one. If the
	// files are missing, as on systems other than Linux, the usage is unknown.
	Files fs.FS
	// Source is asked instead of the files, if it is not nil.
	Source CPUSource
}

// CPUSource reports processor usage.
type CPUSource interface {
	// CPU returns the processor time used since some fixed moment in the past, how many
	// processors may be used at once, and a short name for the source of these figures. It is
	// called by one goroutine at a time and must not block.
	CPU() (used time.Duration, quota float64, source string, err error)
}

// CPUState holds the measurements of [CPU]. Usage, Quota and Threshold are in processors: with
// a quota of 4, the threshold 0.9 is shown as 3.6.
type CPUState struct {
	Known                   bool
	Usage, Quota, Threshold float64
	Source                  string // "cgroup v2", "cgroup v1", "cpuset", "machine", or that of a CPUSource
	Fault                   string // why the usage is unknown
}

const (
	cpuEvery  = 100 * time.Millisecond // between samples
	cpuSmooth = 300 * time.Millisecond // over which samples are averaged
	cpuLeast  = 0.05                   // part of the limit that is left at full use
)

// CPU is an additional policy, for use in a [Chain] after another one. When the processors that
// the control group allows are nearly used up, it limits the number of units that are in
// service or waiting. At the threshold the limit is twice the concurrency, and it falls with
// the unused part of the quota. At least one unit is always admitted. It knows no classes, and
// refuses the highest as often as the lowest; [Guards].Exempt spares a class.
//
// It never sheds while the usage is unknown: without control groups or files, with files that
// cannot be understood, or at the first sample.
//
// Without a quota, the processors of the group's cpuset, or else of the machine, count as the
// quota, and the usage is that of all processes on them. A quota is capped by its group's
// cpuset. An affinity, as set by taskset, is not detected. A cgroup v1 quota is detected only
// if the process is also in a cpuacct group of the same path. The groups are looked for under
// /sys/fs/cgroup, which in a cgroup namespace must be the namespace's own mount; a v2 hierarchy
// at /sys/fs/cgroup/unified is not read. In a container without such a namespace that has only
// its own group mounted, the quotas of groups below that one are not detected.
//
// Of nested quotas only the smallest counts. A change of it is seen with the next sample. A quota
// at another level, or where there was none, and a change of the cpuset, also of one that caps
// the quota, are seen only after up to 64 samples.
//
// It takes a sample during a decision, at most every 100 ms, and averages over 300 ms. A sample
// reads two small files, or /proc/stat if there is no quota. That takes some tens of
// microseconds, during which the shedder's other callers wait.
type CPU struct {
	Passive

	source    CPUSource
	threshold float64

	sampled time.Duration // when the last one was taken
	taken   bool          // one was
	used    time.Duration
	valid   bool // used can be compared with
	st      CPUState
}

// NewCPU returns a CPU, or an error that lists every problem with c.
func NewCPU(c CPUConfig) (*CPU, error) {
	if c.Threshold == 0 {
		c.Threshold = 0.9
	}
	if !(c.Threshold > 0 && c.Threshold < 1) {
		return nil, fmt.Errorf("%w: CPUConfig.Threshold is %v: a part of the quota, above 0 and below 1", ErrInvalid, c.Threshold)
	}
	if c.Source == nil {
		if c.Files == nil {
			c.Files = os.DirFS("/")
		}
		c.Source = cpu.New(c.Files)
	}
	return &CPU{source: c.Source, threshold: c.Threshold}, nil
}

// Admit refuses work above the limit that follows from the processor usage.
func (c *CPU) Admit(r *Request) Verdict {
	// One who was overtaken takes no sample: that would be the first again, and the use unknown.
	if since := r.Now - c.sampled; !c.taken || since >= cpuEvery || since < -overtaken {
		c.sample(r.Now)
	}
	if !c.st.Known || c.st.Usage <= c.st.Threshold {
		return Verdict{}
	}
	part := (c.st.Quota - c.st.Usage) / (c.st.Quota - c.st.Threshold)
	limit := max(1, 2*float64(max(1, r.Concurrency))*max(cpuLeast, part))
	n := float64(max(0, r.Waiting)) + float64(max(0, r.Busy))
	if n < limit {
		return Verdict{}
	}
	return Verdict{Action: Refuse, Rule: RuleCPU, Limit: limit, Value: n, RetryAfter: cpuEvery}
}

// sample asks the source. What it sets first holds even if the source panics.
func (c *CPU) sample(now time.Duration) {
	passed := now - c.sampled
	before, valid := c.used, c.valid && passed > 0
	known := c.st.Known
	c.taken, c.sampled, c.valid, c.st.Known = true, now, false, false
	used, quota, source, err := c.source.CPU()
	if err == nil && (used < 0 || !(quota > 0) || math.IsInf(quota, 1)) {
		err = fmt.Errorf("used %v of a quota of %v processors makes no sense", used, quota)
	}
	if err != nil {
		c.st = CPUState{Fault: err.Error()}
		return
	}
	c.used, c.valid = used, true
	if !valid || used < before {
		c.st = CPUState{Fault: "there was one sample so far"}
		return
	}
	usage := float64(used-before) / float64(passed)
	if known {
		usage = c.st.Usage + (usage-c.st.Usage)*(1-math.Exp(-float64(passed)/float64(cpuSmooth)))
	}
	c.st = CPUState{Known: true, Usage: usage, Quota: quota, Threshold: c.threshold * quota, Source: source}
}

// Inspect fills in what is known of the processors.
func (c *CPU) Inspect(_ time.Duration, st *State) {
	st.Policy = "cpu"
	st.CPU = c.st
}
