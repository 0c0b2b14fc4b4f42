// Package top is the live view of a bus: a model that gets readings and keys and
// says what to draw and what to do. It knows neither terminal nor network.
package top

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sedabus/seda/cmd/sedactl/internal/reading"
	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/tune/api"
)

const (
	window = 5               // how many readings back rates are counted from
	late   = 4 * time.Second // since the last reading; one is due each second
	behind = 2               // readings that may come after the answer to a change that they do not have
)

// longestText is how many characters of an error are kept. A proxy may answer with a whole page.
const longestText = 600

// Row is what is shown of a stage.
type Row struct {
	Name                   string
	place                  int // in the order of the bus
	Depth, Capacity        int
	Running, Concurrency   int
	Busy                   float64       // share of the concurrency, of late
	In, Done, Lost         float64       // a second: arrivals, handler calls, refused and dropped
	Wait, Service          time.Duration // means of late
	oldestWait, oldestCall time.Duration // to sort by where there is no mean, since nothing gets through
	Letters                uint64
	Suspended, topic, pull bool
	measured               bool   // Busy, rates and times: they take two readings
	unsteered              string // why its concurrency does nothing
	heldUp                 string // why more of it does nothing now
}

// Verb is what the user wants done.
type Verb uint8

// Verbs.
const (
	Nothing Verb = iota
	Quit
	Resize // the stage's concurrency to To
	Suspend
	Resume
)

// Order is what a key asks for.
type Order struct {
	Verb  Verb
	Stage string
	To    int
}

type mode uint8

const (
	browsing mode = iota
	filtering
	entering // a concurrency
	asking   // whether to suspend
	helping
)

// wish is the concurrency that was last ordered for a stage. It stands in for that of readings
// which may be older, so that keys count on from it.
type wish struct {
	to       int // 0 if it was withdrawn or has failed
	made     int // by the last order that was carried out, or 0
	open     int // orders without an outcome
	void     int // of open: those for another run of the program
	readings int // since the last outcome
}

// Model is for one goroutine.
type Model struct {
	past     []*api.Stages // the latest last
	rows     []Row         // of the latest reading, in order, without what the filter hides
	sorted   int           // index into columns
	reverse  bool
	filter   string
	selected string // a stage
	page     int    // how many rows the last view had room for
	widest   widest
	mode     mode
	input    string
	note     string // what came of the last order
	trouble  string // why there are no readings
	silence  time.Duration
	wishes   map[string]wish // by stage
}

// Reading takes statistics of the server in.
func (m *Model) Reading(s *api.Stages) {
	if n := len(m.past); n > 0 && s.Bus.Accepted < m.past[n-1].Bus.Accepted {
		m.past = nil // the program was started anew
	}
	m.past = append(m.past, s)
	// Those from before a gap go as well, once there are two others.
	for len(m.past) > window+1 || len(m.past) > 2 && s.At.Sub(m.past[0].At) > (window+1)*time.Second {
		m.past = slices.Delete(m.past, 0, 1)
	}
	m.trouble, m.silence = "", 0
	m.forgetWishes(s)
	m.arrange()
}

// Switched says that the next reading is of another run of the program than the last. A question
// that is open was about that one, and is withdrawn. So are the wishes.
func (m *Model) Switched() {
	m.past, m.rows = nil, nil
	for name, w := range m.wishes {
		m.wishes[name] = wish{open: w.open, void: w.open} // their outcomes are still to come
	}
	if m.mode == entering || m.mode == asking {
		m.mode = browsing
	}
	m.note = "the program has restarted, or this is another replica"
}

// forgetWishes ends those that s has, or is too late to be without.
func (m *Model) forgetWishes(s *api.Stages) {
	for name, w := range m.wishes {
		switch {
		case w.open > 0:
		case find(s, name).Concurrency == w.to || w.readings == behind:
			delete(m.wishes, name)
		default:
			w.readings++
			m.wishes[name] = w
		}
	}
}

// Settled says whether an order was carried out. Each that [Model.Key] returns for a change needs it.
func (m *Model) Settled(o Order, done bool) {
	if o.Verb != Resize {
		return
	}
	w := m.wishes[o.Stage]
	if w.void > 0 {
		w.void--
	} else if done {
		w.made = o.To
	}
	if w.open--; w.open == 0 {
		w.to = w.made
	}
	m.wishes[o.Stage] = w
	m.arrange()
}

// Silent says how long ago the last reading came: a server that hangs breaks no
// connection.
func (m *Model) Silent(since time.Duration) { m.silence = since }

// Trouble says why readings do not come; the next one ends it.
func (m *Model) Trouble(why string) { m.trouble = table.Short(why, longestText) }

// Told says what came of an order.
func (m *Model) Told(what string) { m.note = table.Short(what, longestText) }

// arrange makes the rows anew.
func (m *Model) arrange() {
	m.rows = m.rows[:0]
	if len(m.past) == 0 {
		return
	}
	now, old := m.past[len(m.past)-1], m.past[0]
	for i := range now.Stages {
		if s := &now.Stages[i]; strings.Contains(s.Name, m.filter) {
			row := rowOf(s, find(old, s.Name), now.At.Sub(old.At))
			row.place, row.Concurrency = i, cmp.Or(m.wishes[s.Name].to, row.Concurrency)
			m.rows = append(m.rows, row)
		}
	}
	by := columns[m.sorted].compare
	slices.SortStableFunc(m.rows, func(a, b Row) int {
		if m.reverse {
			return by(&b, &a)
		}
		return by(&a, &b)
	})
	if len(m.rows) > 0 && m.at() < 0 {
		m.selected = m.rows[0].Name
	}
}

func find(s *api.Stages, name string) *api.Stage {
	i := slices.IndexFunc(s.Stages, func(v api.Stage) bool { return v.Name == name })
	if i < 0 {
		return &api.Stage{}
	}
	return &s.Stages[i]
}

func rowOf(s, old *api.Stage, since time.Duration) Row {
	rate := func(now, before uint64) float64 {
		if since <= 0 || now < before { // the program was started anew
			return 0
		}
		return float64(now-before) / since.Seconds()
	}
	refused := reading.Total(s.Refused)
	var then time.Time
	load := offered.Between(reading.Load(then, old), reading.Load(then.Add(since), s))
	return Row{
		Name: s.Name, Depth: s.Depth, Capacity: s.Capacity, Running: s.InFlight, Concurrency: s.Concurrency,
		Busy: min(1, load.Busy/float64(max(1, s.Concurrency))),
		In:   rate(s.Entered+refused, old.Entered+reading.Total(old.Refused)),
		Done: rate(s.Delivered, old.Delivered),
		Lost: rate(refused+reading.Total(s.Dropped), reading.Total(old.Refused)+reading.Total(old.Dropped)),
		Wait: meanSince(&s.Wait, &old.Wait), Service: meanSince(&s.Service, &old.Service),
		oldestWait: age(s.OldestWait), oldestCall: age(s.OldestCall),
		measured: since > 0, Letters: s.Lettered, Suspended: s.Suspended, topic: s.Topic, pull: s.Pull, unsteered: reading.Unsteered(s), heldUp: heldUp(s),
	}
}

// heldUp says what the columns do not. What is parked or waits for a key is part of WAITING there.
func heldUp(s *api.Stage) string {
	var waits string
	switch {
	case s.WaitsFor == api.WaitsForNextStage:
		waits = "it waits for room in the next stage"
	case s.WaitsFor == api.WaitsForKeys && s.BehindKeys > 0: // else it may only lack processors
		waits = "it waits for keys that are being handled or retried"
	}
	return cmp.Or(reading.HeldUp(s), reading.Straggler(s), waits)
}

// age reads a duration of the API; one that the server has left out is 0.
func age(text string) time.Duration {
	d, _ := time.ParseDuration(text)
	return d
}

// meanSince returns the mean of what was counted since old.
func meanSince(now, old *api.Timing) time.Duration {
	if now.Count <= old.Count {
		return 0
	}
	return offered.Mean(reading.Seconds(now)-reading.Seconds(old), now.Count-old.Count)
}

// at returns the index of the selected row, or -1.
func (m *Model) at() int {
	return slices.IndexFunc(m.rows, func(r Row) bool { return r.Name == m.selected })
}

// Key takes a key in and returns what to do.
func (m *Model) Key(k Key) Order {
	if k == Interrupt {
		return Order{Verb: Quit}
	}
	if k >= pasted {
		return m.paste(k - pasted)
	}
	switch m.mode {
	case filtering, entering:
		return m.typed(k)
	case asking:
		return m.answered(k)
	case helping:
		m.mode = browsing
		return Order{}
	case browsing:
	}
	m.note = ""
	switch k {
	case 'q':
		return Order{Verb: Quit}
	case '?', 'h':
		m.mode = helping
	case '/':
		m.mode, m.input = filtering, m.filter
	case Escape:
		m.filter = ""
		m.arrange()
	case Up, 'k', Down, 'j', PageUp, PageDown, Home, 'g', End, 'G':
		m.step(k)
	case Left, '<', Right, '>', 's', 'r':
		m.sort(k)
	default:
		return m.change(k)
	}
	return Order{}
}

// paste handles a character of a pasted text, which only an input takes.
func (m *Model) paste(k Key) Order {
	if m.mode == filtering || m.mode == entering {
		return m.typed(k)
	}
	m.mode, m.note = browsing, "pasted text is not taken for keys"
	return Order{}
}

// step moves the selection.
func (m *Model) step(k Key) {
	by := 1
	switch k {
	case PageUp, PageDown:
		by = max(1, m.page)
	case Home, 'g', End, 'G':
		by = len(m.rows)
	default:
	}
	if slices.Contains([]Key{Up, 'k', PageUp, Home, 'g'}, k) {
		by = -by
	}
	if len(m.rows) > 0 {
		m.selected = m.rows[min(max(m.at()+by, 0), len(m.rows)-1)].Name
	}
}

// sort goes to the column before or after, or turns the order round.
func (m *Model) sort(k Key) {
	switch k {
	case 'r':
		m.reverse = !m.reverse
	case Left, '<':
		m.sorted, m.reverse = (m.sorted+len(columns)-1)%len(columns), false
	default:
		m.sorted, m.reverse = (m.sorted+1)%len(columns), false
	}
	m.arrange()
}

// change handles the keys that change the selected stage.
func (m *Model) change(k Key) Order {
	i := m.at()
	if i < 0 {
		return Order{}
	}
	switch row := &m.rows[i]; {
	case row.unsteered != "" && slices.Contains([]Key{'+', '=', '-', 'c', Enter}, k):
		m.Told(row.unsteered)
	case k == '+' || k == '=':
		return m.resize(row.Concurrency + 1)
	case k == '-' && row.Concurrency > 1:
		return m.resize(row.Concurrency - 1)
	case k == 'c' || k == Enter:
		m.mode, m.input = entering, ""
	case k == 'p' && row.Suspended:
		return Order{Resume, row.Name, 0}
	case k == 'p':
		m.mode = asking
	}
	return Order{}
}

// resize also changes the row, so that the next key counts on from there.
func (m *Model) resize(to int) Order {
	if m.wishes == nil {
		m.wishes = map[string]wish{}
	}
	w := m.wishes[m.selected]
	w.to, w.open, w.readings = to, w.open+1, 0
	m.wishes[m.selected] = w
	m.arrange()
	return Order{Resize, m.selected, to}
}

// typed handles keys of an input.
func (m *Model) typed(k Key) Order {
	switch {
	case k == Escape:
		m.mode = browsing
		return Order{}
	case k == Backspace && m.input != "":
		m.input = m.input[:len(m.input)-1]
	case k >= ' ' && k < 0x7f && len(m.input) < 64:
		m.input += string(rune(k))
	}
	if m.mode == filtering {
		m.filter = m.input
		m.arrange()
	}
	if k != Enter {
		return Order{}
	}
	entered := m.mode == entering
	m.mode = browsing
	if !entered || m.at() < 0 {
		return Order{}
	}
	n, err := strconv.Atoi(m.input)
	if err != nil || n < 1 {
		m.note = strconv.Quote(m.input) + " is no number of handlers"
		return Order{}
	}
	return m.resize(n)
}

func (m *Model) answered(k Key) Order {
	m.mode = browsing
	if k == 'y' {
		return Order{Suspend, m.selected, 0}
	}
	return Order{}
}
