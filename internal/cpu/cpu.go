// Package cpu reads how much processor time a process may use and has used, as
// the control groups of Linux (version 1 or 2) or, without a quota, the machine
// tell. All figures are in processors and processor time, never in parts of
// something that the reader has to guess.
package cpu

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"
	"time"
)

// Sample is one reading.
type Sample struct {
	// Used is the processor time used since some moment in the past, by all who
	// share the quota. It begins again at 0 where a Duration ends, which a hundred
	// busy processors reach in three years.
	Used time.Duration
	// Quota is how many processors may be used at once; above 0 and finite.
	Quota float64
	// Source is "cgroup v2", "cgroup v1", "cpuset" or "machine".
	Source string
}

// ErrUnknown is matched by all errors of Read: nothing can be said.
var ErrUnknown = errors.New("cpu: use is not known")

// layoutReads is after how many reads the files are looked for anew, because a
// process can be moved and a quota be set at another level.
const layoutReads = 64

// maxLevels bounds how far up quotas are looked for.
const maxLevels = 128

// maxFile bounds what is read of one file. /proc/stat has a line of about a hundred
// bytes for each processor, and Linux runs on 8,192 at most.
const maxFile = 1 << 20

// Reader reads samples. It is for one goroutine at a time.
type Reader struct {
	files fs.FS
	read  func() (Sample, error) // from the files found last; nil is none
	left  int

	counter string // where read finds the use
	told    string // and where that was found which CPU gave last
}

// New returns a Reader of the files below the root of a Linux system.
func New(files fs.FS) *Reader { return &Reader{files: files} }

// Read takes a sample. Errors match [ErrUnknown].
func (r *Reader) Read() (Sample, error) {
	if r.read == nil || r.left == 0 {
		r.read, r.left = r.find(), layoutReads
	}
	r.left--
	s, err := r.read()
	if err == nil && s.Quota <= 0 {
		err = fmt.Errorf("%s: used %v of a quota of %v processors makes no sense", s.Source, s.Used, s.Quota)
	}
	if err != nil {
		r.read = nil
		return Sample{}, fmt.Errorf("%w: %w", ErrUnknown, err)
	}
	return s, nil
}

// CPU is Read in the words of those who only want numbers. They cannot see that the use is
// that of another group than before, and would subtract one from the other: so it fails once then.
func (r *Reader) CPU() (used time.Duration, quota float64, source string, err error) {
	s, err := r.Read()
	if err == nil && r.told != "" && r.told != r.counter {
		err = fmt.Errorf("%w: it is counted in %s now, and was in %s", ErrUnknown, r.counter, r.told)
	}
	r.told = r.counter
	return s.Used, s.Quota, s.Source, err
}

// find looks for the tightest quota that holds for this process.
func (r *Reader) find() func() (Sample, error) {
	if r.files == nil {
		return func() (Sample, error) { return Sample{}, errors.New("no files") }
	}
	g, processors := r.groups(), r.processors()
	for _, v := range []version{versionOne(g), versionTwo(g.two)} {
		if v.path != "" {
			if read := r.limited(v, processors); read != nil {
				return read
			}
		}
	}
	return r.unlimited(g)
}

// groups are the paths of this process's control groups; empty is none.
type groups struct {
	one, cpuacct, cpuset string // of the controllers cpu, cpuacct and cpuset of version 1
	two                  string
}

func (r *Reader) groups() (g groups) {
	text, err := r.text("proc/self/cgroup")
	if err != nil {
		return g
	}
	for line := range strings.Lines(text) {
		id, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		controllers, where, found := strings.Cut(rest, ":")
		switch {
		case !found:
		case id == "0" && controllers == "":
			g.two = path.Clean("/" + where)
		default:
			for c := range strings.SplitSeq(controllers, ",") {
				switch c {
				case "cpu":
					g.one = path.Clean("/" + where)
				case "cpuacct":
					g.cpuacct = path.Clean("/" + where)
				case "cpuset":
					g.cpuset = path.Clean("/" + where)
				}
			}
		}
	}
	return g
}

// version is how one version of control groups tells quota and use.
type version struct {
	name   string
	path   string   // of the group, from the root of the hierarchy
	usedIn string   // that of the group in which its use is counted
	quotas []string // where the hierarchy may be mounted
	usages []string
	quota  func(r *Reader, dir string) (quota float64, none bool, err error)
	usage  func(r *Reader, dir string) (time.Duration, error)
	cpuset func(r *Reader, group string) string // nil where cpusets have groups of their own
}

func versionTwo(group string) version {
	return version{
		name: "cgroup v2", path: group, usedIn: group,
		quotas: []string{"sys/fs/cgroup"}, usages: []string{"sys/fs/cgroup"},
		quota: (*Reader).quotaTwo, usage: (*Reader).usageTwo, cpuset: (*Reader).cpusetTwo,
	}
}

func versionOne(g groups) version {
	v := version{
		name: "cgroup v1", path: g.one, usedIn: cmp.Or(g.cpuacct, g.one),
		quotas: []string{"sys/fs/cgroup/cpu,cpuacct", "sys/fs/cgroup/cpu"},
		usages: []string{"sys/fs/cgroup/cpu,cpuacct", "sys/fs/cgroup/cpuacct"},
		quota:  (*Reader).quotaOne, usage: (*Reader).usageOne,
	}
	if g.cpuset == g.one {
		v.cpuset = (*Reader).cpusetOne
	}
	return v
}

// limited returns how to read the level with the smallest quota, from the group
// up to the root; nil if there is no quota. In a container the path may be one
// of the host that does not exist inside; the root is the container's then.
func (r *Reader) limited(v version, processors float64) func() (Sample, error) {
	least := math.Inf(1)
	var group, quotaAt, usageAt string
	level := v.path
	for range maxLevels {
		for i, mount := range v.quotas {
			q, none, err := v.quota(r, path.Join(mount, level))
			if err != nil || none || q > least || !r.counts(v, mount, level) { // of equal ones the upper, which counts the siblings too
				continue
			}
			for _, usage := range []string{v.usages[i], v.usages[0]} {
				at := path.Join(usage, level)
				if _, err := v.usage(r, at); err == nil {
					least, group, quotaAt, usageAt = q, level, path.Join(mount, level), at
					break
				}
			}
		}
		if level == "/" {
			break
		}
		level = path.Dir(level)
	}
	if quotaAt == "" {
		return nil
	}
	r.counter = usageAt
	most := r.within(v, group, processors)
	return func() (Sample, error) {
		q, none, err := v.quota(r, quotaAt)
		if err != nil {
			return Sample{}, err
		}
		if none {
			return Sample{}, errors.New(quotaAt + ": the quota is gone")
		}
		used, err := v.usage(r, usageAt)
		return Sample{Used: used, Quota: min(q, most), Source: v.name}, err
	}
}

// counts says whether the use at level is that of those who share its quota, as far as can be known. Where cpu and cpuacct are
// mounted apart, a group of the same name may be that of strangers, and one of another name may count half of the machine.
func (r *Reader) counts(v version, mount, level string) bool {
	if level == "/" && v.usedIn != v.path && holds(v.usedIn, v.path) {
		_, _, err := v.quota(r, path.Join(mount, v.path))
		return err == nil // else the paths are the host's: each root is this process's group, and that of the use is wider
	}
	return holds(level, v.usedIn)
}

// holds says whether group is outer, or below it.
func holds(outer, group string) bool {
	return outer == "/" || strings.HasPrefix(group+"/", outer+"/")
}

// quotaTwo reads "max 100000" or "400000 100000".
func (r *Reader) quotaTwo(dir string) (quota float64, none bool, err error) {
	text, err := r.text(path.Join(dir, "cpu.max"))
	if err != nil {
		return 0, false, err
	}
	most, period, _ := strings.Cut(strings.TrimSpace(text), " ")
	if most == "max" {
		return 0, true, nil
	}
	return ratio(dir, most, period)
}

func (r *Reader) usageTwo(dir string) (time.Duration, error) {
	text, err := r.text(path.Join(dir, "cpu.stat"))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(text) {
		if n, ok := strings.CutPrefix(line, "usage_usec "); ok {
			return nanoseconds(dir, n, uint64(time.Microsecond))
		}
	}
	return 0, errors.New(dir + ": cpu.stat has no usage_usec")
}

func (r *Reader) quotaOne(dir string) (quota float64, none bool, err error) {
	most, err := r.text(path.Join(dir, "cpu.cfs_quota_us"))
	if err != nil {
		return 0, false, err
	}
	most = strings.TrimSpace(most)
	if most == "-1" {
		return 0, true, nil
	}
	period, err := r.text(path.Join(dir, "cpu.cfs_period_us"))
	if err != nil {
		return 0, false, err
	}
	return ratio(dir, most, strings.TrimSpace(period))
}

func (r *Reader) usageOne(dir string) (time.Duration, error) {
	text, err := r.text(path.Join(dir, "cpuacct.usage"))
	if err != nil {
		return 0, err
	}
	return nanoseconds(dir, text, 1)
}

// ratio is a quota of both times.
func ratio(dir, most, period string) (quota float64, none bool, err error) {
	m, err1 := strconv.ParseInt(most, 10, 64)
	p, err2 := strconv.ParseInt(period, 10, 64)
	if err1 != nil || err2 != nil || m <= 0 || p <= 0 {
		return 0, false, fmt.Errorf("%s: a quota of %q in %q µs", dir, most, period)
	}
	return float64(m) / float64(p), false, nil
}

// mostUsed is the most nanoseconds that are believed: those of a thousand processors in 37 years.
const mostUsed = 1 << 70

// nanoseconds is a count of units of so many nanoseconds, as [Sample.Used] has it.
func nanoseconds(dir, text string, unit uint64) (time.Duration, error) {
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	if err != nil || float64(n)*float64(unit) > mostUsed {
		return 0, fmt.Errorf("%s: a use of %.40q", dir, text)
	}
	return time.Duration((n * unit) & math.MaxInt64), nil
}

// text is a small file as a whole.
func (r *Reader) text(name string) (string, error) {
	f, err := r.files.Open(name)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	b, err := io.ReadAll(io.LimitReader(f, maxFile))
	return string(b), err
}
