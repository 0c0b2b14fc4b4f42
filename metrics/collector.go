package metrics

import (
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/reason"
)

// Errors of this package.
var (
	ErrNoBus        = errors.New("metrics: the bus is nil")
	ErrNoRegisterer = errors.New("metrics: the registerer is nil; pass prometheus.DefaultRegisterer for the global one")
	ErrRegistered   = errors.New("metrics: a bus of this name is registered already")
)

// Options is how a bus is exported. The zero value exports everything that the
// bus knows.
type Options struct {
	// NoHistograms leaves out the histograms of wait, service and total time.
	NoHistograms bool
	// NoClassic leaves out the buckets of the classic histograms, which are 12 series for each
	// of the three histograms of each stage. Use it with servers that read native histograms;
	// other servers then get only the sum and the count.
	NoClassic bool
	// Tuning maps a bus to its tuning API, for seda_bus_setting_expiries_total and
	// seda_bus_setting_conflicts_total. Both are 0 for a bus that is not in the map when its
	// collector is created.
	Tuning map[*bus.Bus]Tuning
}

// Tuning supplies the counters of a tuning API; *tune.API implements it. Its methods are called
// at each scrape, possibly concurrently. If one panics, as with a nil *tune.API, both counts
// are 0.
type Tuning interface {
	Expiries() uint64  // leases and holds of settings that have run out
	Conflicts() uint64 // writes that were refused because a controller owns the setting
}

// lingers is for how long the last figures of a closed bus are shown, so that
// what was abandoned at the end is seen.
const lingers = 5 * time.Minute

// Collector exports one bus; see [prometheus.Collector]. Its methods are safe for concurrent
// use.
type Collector struct {
	opts  Options
	name  string
	label *dto.LabelPair

	ofBus, ofStage, ofShard, ofShedder, ofCredit []*prometheus.Desc

	busRefused, busDropped, stageRefused, stageDropped, wait, service, total *prometheus.Desc
	classQueued, classOldest                                                 *prometheus.Desc

	mu struct {
		sync.Mutex
		bus      *bus.Bus  // nil once a closed one is not shown any more
		tuning   Tuning    // of that bus, or nil
		stats    bus.Stats // memory of the readings
		closed   time.Time
		last     time.Time // of the latest reading
		why      [reason.Count]*dto.LabelPair
		own      *series
		stages   []*series // by index in the readings: stages are only added
		loads    []offered.Window
		capacity int // samples of the latest scrape
	}
}

// New returns a collector for b, with the label bus set to b's name. It returns ErrNoBus if b
// is nil. The bus need not be started; stages added later appear with the next scrape. After
// the bus is closed, its last figures are exported for five minutes from the first scrape that
// finds it closed, and then no longer.
func New(b *bus.Bus, opts Options) (*Collector, error) {
	if b == nil {
		return nil, ErrNoBus
	}
	c := &Collector{opts: opts, name: b.Name(), label: pair("bus", b.Name())}
	c.describe()
	m := &c.mu
	m.bus, m.tuning = b, opts.Tuning[b]
	c.opts.Tuning = nil // the caller may write to it while a scrape runs
	for i := range m.why {
		m.why[i] = pair("reason", reason.Reason(i).String())
	}
	m.own = newSeries(c.label, "", &m.why)
	b.ReadStats(&m.stats)
	c.followLocked(&m.stats) // the first scrape looks back to here
	return c, nil
}

func (c *Collector) describe() {
	labels := prometheus.Labels{"bus": c.name}
	desc := func(name, help string, vars ...string) *prometheus.Desc {
		return prometheus.NewDesc("seda_"+name, help, vars, labels)
	}
	for _, f := range busFigures {
		c.ofBus = append(c.ofBus, desc("bus_"+f.name, f.help))
	}
	ofStages := func(table []figure[stageReading]) (out []*prometheus.Desc) {
		for _, f := range table {
			out = append(out, desc("stage_"+f.name, f.help, "stage"))
		}
		return out
	}
	c.ofStage, c.ofShard, c.ofShedder, c.ofCredit = ofStages(stageFigures), ofStages(shardFigures), ofStages(shedFigures), ofStages(creditFigures)
	c.busRefused = desc("bus_refused_total", "Publishes not accepted, including those to unknown stages.", "reason")
	c.busDropped = desc("bus_dropped_total", "Accepted envelopes dropped; copies are not counted.", "reason")
	c.stageRefused = desc("stage_refused_total", "Publishes not accepted.", "stage", "reason")
	c.stageDropped = desc("stage_dropped_total", "Envelopes dropped after they had entered.", "stage", "reason")
	c.classQueued = desc("stage_class_queued", "Envelopes of a priority class that wait for their first start.", "class", "stage")
	c.classOldest = desc("stage_class_oldest_waiting_seconds", "Age of the oldest of a priority class that waits for its first start; 0 is none.", "class", "stage")
	c.wait = desc("stage_wait_seconds", "Time from entry to the start of the handler call.", "stage")
	c.service = desc("stage_service_seconds", "Time of handler calls.", "stage")
	c.total = desc("stage_total_seconds", "Time from entry to the end of the handler call.", "stage")
}

// Describe sends the same descriptors whatever the options are, so that a registry detects a
// second collector for the same bus as a duplicate.
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, list := range [][]*prometheus.Desc{
		c.ofBus, c.ofStage, c.ofShard, c.ofShedder, c.ofCredit,
		{c.busRefused, c.busDropped, c.stageRefused, c.stageDropped, c.wait, c.service, c.total, c.classQueued, c.classOldest},
	} {
		for _, d := range list {
			ch <- d
		}
	}
}

// Collect reads the bus and sends what it read.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	out := c.read()
	for i := range out.samples {
		ch <- &out.samples[i]
	}
	for i := range out.histograms {
		ch <- &out.histograms[i]
	}
}

// scrape is all that one scrape sends. The receiver may use it later than the
// next scrape begins, so that none can use its memory again.
type scrape struct {
	samples    []sample
	histograms []histogram
}

func (c *Collector) read() (out scrape) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &c.mu
	if m.bus == nil {
		return out
	}
	s := &m.stats
	m.bus.ReadStats(s)
	whole := busReading{Stats: s, shards: m.bus.Shards(), phase: m.bus.Phase(), paused: len(m.bus.Holds()) > 0}
	if whole.phase == "closed" {
		if m.closed.IsZero() {
			m.closed = s.At
		}
		if s.At.Sub(m.closed) >= lingers {
			m.bus, m.stats, m.tuning = nil, bus.Stats{}, nil
			return out
		}
	}
	if api := m.tuning; api != nil {
		whole.expiries, whole.conflicts = ask(api)
	}
	loads := c.followLocked(s)
	out.samples = make([]sample, 0, m.capacity)
	figures(&out, c.ofBus, busFigures, &whole, m.own)
	reasons(&out, c.busRefused, &s.Refused, alwaysRefused, m.own)
	reasons(&out, c.busDropped, &s.Dropped, alwaysDropped, m.own)
	var st stageReading
	stages := m.bus.Stages()
	for i := range s.Stages {
		st.StageStats, st.load = &s.Stages[i], loads[i]
		c.stage(&out, &st, stages[i], m.stages[i])
		if whole.shards > 0 {
			figures(&out, c.ofShard, shardFigures, &st, m.stages[i])
		}
	}
	if !c.opts.NoHistograms {
		c.times(&out, s, m.stages)
	}
	m.capacity = len(out.samples)
	return out
}

// ask contains a panic of api: a registry collects on goroutines of its own, where nobody else could.
func ask(api Tuning) (expiries, conflicts uint64) {
	defer func() { _ = recover() }()
	return api.Expiries(), api.Conflicts()
}

// ended says whether the bus is closed.
func (c *Collector) ended() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.bus == nil || c.mu.bus.Phase() == "closed"
}

// followLocked gives new stages their labels and returns the load of each.
func (c *Collector) followLocked(s *bus.Stats) []offered.Load {
	m := &c.mu
	loads := make([]offered.Load, len(s.Stages))
	for i := range s.Stages {
		st := &s.Stages[i]
		if i == len(m.stages) {
			m.stages = append(m.stages, newSeries(c.label, st.Name, &m.why))
			m.loads = append(m.loads, offered.Window{})
			if !m.last.IsZero() { // it was not there then, so that it had done nothing
				m.loads[i].Since(offered.Mark{At: m.last})
			}
		}
		loads[i] = m.loads[i].Since(offered.Mark{
			At: st.At, Arrivals: st.Arrivals(), Calls: st.Delivered,
			Ended: st.Service.Count(), Busy: st.Service.Seconds(), InFlight: st.InFlight, Running: st.InFlightSeconds, Stuck: st.Stuck, Workers: st.Concurrency, Waiting: st.Depth - st.Delayed - st.Parked,
			Delayed: st.Delayed, Canceled: st.Dropped[reason.Canceled], Topic: st.Delivery == bus.PubSub,
		})
	}
	m.last = s.At
	return loads
}

func (c *Collector) stage(out *scrape, st *stageReading, from *bus.Stage, labels *series) {
	figures(out, c.ofStage, stageFigures, st, labels)
	reasons(out, c.stageRefused, &st.Refused, alwaysRefused, labels)
	reasons(out, c.stageDropped, &st.Dropped, alwaysDropped, labels)
	for i, class := range from.Config().Classes {
		of := labels.class(i, class.Name)
		queued, oldest, _ := from.ReadClass(class.Name)
		out.samples = append(out.samples, sample{c.classQueued, of, number(queued), false}, sample{c.classOldest, of, seconds(oldest), false})
	}
	if from.Shedder() != nil {
		st.shed = from.ShedderState()
		figures(out, c.ofShedder, shedFigures, st, labels)
	}
	if st.Full == bus.Credit {
		if from.ReadCredit(&st.credit); st.credit.On { // the policy may have changed since
			figures(out, c.ofCredit, creditFigures, st, labels)
		}
	}
}

func (c *Collector) times(out *scrape, s *bus.Stats, labels []*series) {
	out.histograms = make([]histogram, 3*len(s.Stages))
	for i := range s.Stages {
		st := &s.Stages[i]
		three := out.histograms[3*i:][:3]
		for k, t := range [...]*bus.Timing{&st.Wait, &st.Service, &st.Total} {
			h := &three[k]
			h.desc, h.labels = [...]*prometheus.Desc{c.wait, c.service, c.total}[k], labels[i].plain
			h.fill(t, !c.opts.NoClassic)
		}
	}
}

func figures[T any](out *scrape, descs []*prometheus.Desc, table []figure[T], from *T, labels *series) {
	for i := range table {
		f := &table[i]
		out.samples = append(out.samples, sample{descs[i], labels.plain, f.value(from), strings.HasSuffix(f.name, "_total")})
	}
}

func reasons(out *scrape, d *prometheus.Desc, counts *[reason.Count]uint64, always func(reason.Reason) bool, labels *series) {
	for i, n := range counts {
		if n > 0 || always(reason.Reason(i)) {
			out.samples = append(out.samples, sample{d, labels.reasons[i], float64(n), true})
		}
	}
}
