package cpu

import (
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tick is the unit of the times in /proc/stat, the same on all systems that Go
// runs on.
const tick = 10 * time.Millisecond

// unlimited returns how to read the processors that a process without a quota may run on: those of
// its cpuset, or all. The affinity of a thread is not asked, since that of a pinned shard is not the process's.
func (r *Reader) unlimited(g groups) func() (Sample, error) {
	r.counter = "proc/stat"
	text := r.cpusetOne(g.cpuset)
	if text == "" {
		text = r.cpusetTwo(g.two)
	}
	set := parseList(text)
	all := func() (Sample, error) { return r.machine(nil) }
	some := func() (Sample, error) { return r.machine(set) }
	if set == nil {
		return all
	}
	// Where some are missing, /proc/stat is a container's own and numbers them anew.
	whole, _ := all()
	if part, err := some(); err != nil || part.Quota != set.count() || part.Quota >= whole.Quota {
		return all
	}
	r.counter += " for " + text
	return some
}

// within is how many processors those have who share the quota of group, which is of no use beyond that: the ones
// that are switched on, or their cpuset if it is that of this process too.
func (r *Reader) within(v version, group string, processors float64) float64 {
	if processors == 0 {
		processors = math.Inf(1)
	}
	if v.cpuset == nil {
		return processors
	}
	text := v.cpuset(r, group)
	if set := parseList(text); set != nil && text == v.cpuset(r, v.path) {
		return min(processors, set.count())
	}
	return processors
}

func (r *Reader) cpusetOne(group string) string {
	return r.nearest("sys/fs/cgroup/cpuset", group, "cpuset.effective_cpus")
}

func (r *Reader) cpusetTwo(group string) string {
	return r.nearest("sys/fs/cgroup", group, "cpuset.cpus.effective")
}

// nearest is the file of that name in the group or the next above it that has one, or "".
func (r *Reader) nearest(mount, group, name string) string {
	for i := 0; i < maxLevels && group != ""; i++ {
		if text, err := r.text(path.Join(mount, group, name)); err == nil || group == "/" {
			return strings.TrimSpace(text)
		}
		group = path.Dir(group)
	}
	return ""
}

// machine reads the use of the processors in set, by whomever; nil is all.
func (r *Reader) machine(set list) (Sample, error) {
	text, err := r.text("proc/stat")
	if err != nil {
		return Sample{}, err
	}
	s := Sample{Source: "machine"}
	if set != nil {
		s.Source = "cpuset"
	}
	for line := range strings.Lines(text) {
		name, times, _ := strings.Cut(line, " ")
		number, ok := strings.CutPrefix(name, "cpu")
		if !ok || set != nil && !set.has(number) {
			continue
		}
		if number != "" {
			s.Quota++
		}
		if set != nil || number == "" { // that line is the sum
			used, err := busy(times)
			if err != nil {
				return Sample{}, err
			}
			s.Used = (s.Used + used) & math.MaxInt64
		}
	}
	return s, nil
}

// busy adds up the times of a line of /proc/stat in which the processor was not idle.
func busy(times string) (sum time.Duration, err error) {
	for i, field := range strings.Fields(times) {
		// user, nice, system, idle, iowait, irq, softirq, steal; those
		// that follow are in user already.
		if i == 3 || i == 4 || i > 7 {
			continue
		}
		used, err := nanoseconds("proc/stat", field, uint64(tick))
		if err != nil {
			return 0, err
		}
		sum = (sum + used) & math.MaxInt64
	}
	return sum, nil
}

// processors is how many are switched on; 0 is unknown.
func (r *Reader) processors() float64 {
	text, err := r.text("sys/devices/system/cpu/online")
	if err != nil {
		return 0
	}
	return parseList(strings.TrimSpace(text)).count()
}

// list is processors by their numbers, as ranges with both ends.
type list [][2]int

// parseList reads "0-3,8"; nil if text is no such list.
func parseList(text string) (l list) {
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		lo, err1 := strconv.Atoi(from)
		hi, err2 := strconv.Atoi(to)
		if err1 != nil || err2 != nil || lo < 0 || hi < lo || hi > 1<<20 {
			return nil
		}
		l = append(l, [2]int{lo, hi})
	}
	return l
}

func (l list) count() (n float64) {
	for _, r := range l {
		n += float64(r[1] - r[0] + 1)
	}
	return n
}

func (l list) has(number string) bool {
	n, err := strconv.Atoi(number)
	return err == nil && slices.ContainsFunc(l, func(r [2]int) bool { return r[0] <= n && n <= r[1] })
}
