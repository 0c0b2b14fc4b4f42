package top

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune/api"
)

func TestKeys(t *testing.T) {
	t.Parallel()
	assert.Equal(t, []Key{'j', Up, Down, Right, Left, 'ä'}, Keys([]byte("j\x1b[A\x1bOB\x1b[1;5C\x1b[Dä")))
	assert.Equal(t, []Key{Escape}, Keys([]byte("\x1b")))
	assert.Equal(t, []Key{Escape, 'q'}, Keys([]byte("\x1bq")))
	assert.Equal(t, []Key{Interrupt, Enter, Enter, Backspace, Backspace}, Keys([]byte("\x03\r\n\x7f\b")))
	assert.Equal(t, []Key{PageUp, PageDown, Home, Home, Home, End, End, End}, Keys([]byte("\x1b[5~\x1b[6~\x1b[H\x1b[1~\x1b[7~\x1bOF\x1b[4~\x1b[8~")))
	assert.Empty(t, Keys([]byte("\x1b[15~\x1b[\x01\xff")), "what means nothing here")
}

var start = time.Date(2030, 1, 2, 3, 4, 5, 0, time.Local)

// at is the reading of second n: parse gets 100 a second, work does 50 and refuses
// as many, store has nothing to do.
func at(n uint64) *api.Stages {
	timing := func(mean string, per uint64) api.Timing { return api.Timing{Mean: mean, Count: per * n} }
	return &api.Stages{
		At:  start.Add(time.Duration(n) * time.Second),
		Bus: api.Bus{Name: "shop", Phase: "running", Pending: 7, Letters: 1},
		Stages: []api.Stage{
			{Name: "parse", Capacity: 10, Concurrency: 4, Entered: 100 * n, Delivered: 100 * n, Wait: timing("1ms", 100), Service: timing("10µs", 100)},
			{
				Name: "work", Capacity: 10, Concurrency: 2, Depth: 9, InFlight: 2, Entered: 50 * n, Delivered: 50 * n, Lettered: n,
				Refused: map[string]uint64{"full": 50 * n}, Wait: timing("200ms", 50), Service: timing("40ms", 50),
			},
			{Name: "store", Capacity: 1000, Concurrency: 1, Wait: timing("0s", 0), Service: timing("0s", 0), Suspended: true},
		},
	}
}

func text(m *Model, height int) string { return textOf(m, 200, height) }

func textOf(m *Model, width, height int) string {
	var b strings.Builder
	for _, l := range m.View(width, height) {
		b.WriteString(l.Render(width, false) + "\n")
	}
	return b.String()
}

func keys(m *Model, all string) (o Order) {
	for _, k := range Keys([]byte(all)) {
		o = m.Key(k)
	}
	return o
}

func TestView(t *testing.T) {
	t.Parallel()
	m := &Model{}
	assert.Equal(t, "waiting for the first reading\n\n\n"+keysLine+"\n", text(m, 24))
	m.Trouble("no answer")
	assert.Contains(t, text(m, 24), "no answer\n")
	for n := range uint64(9) {
		m.Reading(at(n))
		m.Silent(late)
	}
	assert.Contains(t, text(m, 24), "dead letters 1\nnothing new for 4 s\n", "a server that hangs")
	assert.LessOrEqual(t, len(keysLine), 80)
	slowed := at(8)
	slowed.Bus.CallbacksBehind = 9000
	m.Reading(slowed)
	assert.Contains(t, text(m, 24), "\n9,000 completion callbacks wait for a slow one\n")
	stalled := at(8)
	stalled.Bus.Stalled = []api.Stall{{Shard: 3, Stage: "work", Since: stalled.At.Add(-72 * time.Second)}}
	m.Reading(stalled)
	assert.Contains(t, text(m, 24), "\nshard 3 is held up by work for 72.0s\n")
	stalled = at(8)
	stalled.Bus.Stalled = []api.Stall{{Shard: 3, Stage: "work", Since: stalled.At.Add(-72 * time.Second)}, {Shard: 4, Stage: "work"}}
	m.Reading(stalled)
	assert.Contains(t, text(m, 24), "\nshard 3 is held up by work for 72.0s, and 1 more\n")
	m.Reading(at(8))
	assert.Equal(t, `bus shop  running  03:04:13  pending 7  dead letters 1

  STAGE▼             WAITING  RUNNING  BUSY  IN/s  DONE/s  LOST/s    WAIT  SERVICE  LETTERS
> parse                 0/10      0/4    0%   100     100       0  1.00ms   10.0µs        0
  work                  9/10      2/2  100%   100    50.0    50.0   200ms   40.0ms        8
  store (suspended)  0/1,000      0/1    0%     0       0       0       0        0        0

`+keysLine+"\n", text(m, 24))
}

func TestAFilterIsSeenWhileItHidesStages(t *testing.T) {
	t.Parallel()
	m := &Model{}
	m.Reading(at(1))
	keys(m, "/or\r")
	assert.Contains(t, text(m, 24), "\n2 of 3 stages have \"or\"; Esc shows all  ? help\n")
	m.Key(Escape)
	assert.Contains(t, text(m, 24), keysLine)
}

func TestWhatHangsIsSaid(t *testing.T) {
	t.Parallel()
	m := &Model{}
	s := at(1)
	s.Bus.CallbackHangs = new(s.At.Add(-9 * time.Second))
	m.Reading(s)
	assert.Contains(t, text(m, 24), "\na completion callback has not returned for 9.00s\n")
	s = at(2)
	s.Bus.JournalHangs, s.Bus.CallbackHangs = new(s.At.Add(-72*time.Second)), &s.At
	m.Reading(s)
	assert.Contains(t, text(m, 24), "\nno call of the journal has returned for 72.0s\n")
}

func TestAJournalThatFailsIsSaidWhileItDoes(t *testing.T) {
	t.Parallel()
	m, second := &Model{}, uint64(0)
	read := func(errors uint64) string {
		second++
		s := at(second)
		s.Bus.JournalErrors = errors
		m.Reading(s)
		return text(m, 24)
	}
	assert.NotContains(t, read(7), "journal", "these may be days old")
	for range window {
		assert.Contains(t, read(9), "\nthe journal fails; entries not recorded: 9\n")
	}
	assert.NotContains(t, read(9), "journal")
}

func TestBusyIsOfTheLastSeconds(t *testing.T) {
	t.Parallel()
	m := &Model{}
	for n := range uint64(window + 1) {
		m.Reading(&api.Stages{At: at(n).At, Stages: []api.Stage{
			{Name: "ledger", Concurrency: 1, Entered: 90 * n, Delivered: 90 * n, Service: api.Timing{Mean: "10ms", Count: 90 * n}},
			{Name: "news", Topic: true, Concurrency: 1, InFlight: 63, Entered: 10 * n, Delivered: 10 * n, Service: api.Timing{Mean: "10µs", Count: 10 * n}},
			{Name: "out", Pull: true, Concurrency: 1024, InFlight: 4, Entered: 400 * n, Delivered: 400 * n, Service: api.Timing{Mean: "10ms", Count: 400 * n}},
		}})
	}
	assert.Regexp(t, `ledger +0/0 +0/1 +90% `, text(m, 24), "read between two calls")
	assert.Regexp(t, `news +0/0 +63 +0% `, text(m, 24), "what subscribers have takes no handler of the topic")
	assert.Regexp(t, `out +0/0 +4 pulled +- `, text(m, 24), "four consumers that never rest are not 0 % busy")
}

func TestSortFilterAndSelect(t *testing.T) {
	t.Parallel()
	m := &Model{}
	m.Reading(at(1))
	order := func() (names []string) {
		for _, r := range m.rows {
			names = append(names, r.Name)
		}
		return names
	}
	keys(m, "s")
	assert.Equal(t, []string{"work", "parse", "store"}, order(), "most waiting first")
	keys(m, "r")
	assert.Equal(t, []string{"parse", "store", "work"}, order())
	keys(m, "\x1b[D")
	assert.Equal(t, []string{"parse", "work", "store"}, order(), "the bus's own order again")
	keys(m, "jjjjj")
	assert.Equal(t, "store", m.selected)
	keys(m, "/or")
	assert.Contains(t, text(m, 24), "show stages with: or_")
	keys(m, "\x7f")
	assert.Equal(t, []string{"work", "store"}, order(), "at once")
	keys(m, "rk\r")
	assert.Equal(t, []string{"work"}, order())
	assert.Equal(t, "work", m.selected, "what is hidden is not selected")
	keys(m, "\x1b")
	assert.Len(t, order(), 3)
	keys(m, "/nothing\r")
	assert.Empty(t, order())
	assert.Equal(t, Order{}, keys(m, "+"), "nothing is selected")
	assert.Equal(t, Order{}, keys(m, "jc5\rp"))
}

func TestOrders(t *testing.T) {
	t.Parallel()
	m := &Model{}
	m.Reading(at(1))
	assert.Equal(t, Order{Resize, "parse", 7}, keys(m, "+++"), "keys add up before the next reading")
	assert.Equal(t, Order{Resize, "parse", 6}, keys(m, "-"))
	m.Reading(at(2))
	assert.Equal(t, Order{}, keys(m, "c12"))
	assert.Contains(t, text(m, 24), "concurrency of parse: 12_")
	assert.Equal(t, Order{Resize, "parse", 12}, keys(m, "\r"))
	assert.Equal(t, Order{}, keys(m, "cx\r"))
	assert.Contains(t, text(m, 24), `"x" is no number of handlers`)
	assert.Equal(t, Order{}, keys(m, "c0\r"))
	assert.Equal(t, Order{}, keys(m, "c9\x1b"))

	assert.Equal(t, Order{}, keys(m, "p"))
	assert.Contains(t, text(m, 24), "suspend parse? It starts no handler then. y/n")
	assert.Equal(t, Order{}, keys(m, "n"))
	assert.Equal(t, Order{Suspend, "parse", 0}, keys(m, "py"))
	assert.Equal(t, Order{Resume, "store", 0}, keys(m, "jjp"), "it is suspended")
	assert.Equal(t, Order{}, keys(m, "--"), "one handler is the least")

	m.Told("it is done")
	assert.Contains(t, text(m, 24), "it is done\n")
	keys(m, "?")
	assert.Contains(t, text(m, 24), "any key goes back")
	assert.Equal(t, Order{}, keys(m, "q"))
	assert.Equal(t, Order{Verb: Quit}, keys(m, "q"))
	assert.Equal(t, Order{Verb: Quit}, keys(m, "/\x03"), "from everywhere")
}

func TestAChangeStandsUntilReadingsCanHaveIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		done       bool
		read, want []int // after the outcome
	}{
		"on their way at the answer":  {true, []int{4, 4, 5}, []int{5, 5, 5}},
		"changed again after one":     {true, []int{5, 9}, []int{5, 9}},
		"changed again before any":    {true, []int{9, 9, 9}, []int{5, 5, 9}},
		"refused, so the next counts": {false, []int{4}, []int{4}},
	} {
		m := &Model{}
		shown := func(read int) int {
			s := at(1)
			s.Stages[0].Concurrency = read
			m.Reading(s)
			return m.rows[0].Concurrency
		}
		shown(4)
		o := keys(m, "+")
		for range 2 * behind {
			assert.Equal(t, 5, shown(4), "it is under way")
		}
		m.Settled(o, c.done)
		for i, read := range c.read {
			assert.Equal(t, c.want[i], shown(read), "%s: reading %d", name, i)
		}
	}
}

func TestAPullStageHasNoConcurrencyToChange(t *testing.T) {
	t.Parallel()
	m, r := &Model{}, at(1)
	r.Stages[0].Pull = true
	m.Reading(r)
	assert.Equal(t, Order{}, keys(m, "+"))
	assert.Contains(t, text(m, 24), "parse is pulled")
	assert.Equal(t, Order{Suspend, "parse", 0}, keys(m, "py"))
}

func TestAFilterIsNoConcurrency(t *testing.T) {
	t.Parallel()
	m := &Model{}
	assert.Equal(t, Order{}, keys(m, "/\x7f\r"), "before any reading, and with nothing to rub out")
	m.Reading(&api.Stages{Stages: []api.Stage{{Name: "s3", Concurrency: 8}}})
	assert.Equal(t, Order{}, keys(m, "/3\r"))
	assert.Equal(t, Order{}, keys(m, "c99999999999999999999\r"))
}

// Figures that stand still would pass for a bus that has nothing to do.
func TestTheHeadSaysWhyNothingMoves(t *testing.T) {
	t.Parallel()
	m, s := &Model{}, at(1)
	s.Bus.Holds = []api.Hold{{By: "ann"}}
	m.Reading(s)
	assert.Contains(t, text(m, 24), "\npaused by ann\n")
	m.Trouble("no answer")
	assert.Contains(t, text(m, 24), "\nno answer\n")
}

func TestRatesForgetWhatIsOlderThanTheWindow(t *testing.T) {
	t.Parallel()
	m := &Model{}
	for n := range uint64(window + 2) {
		s := at(min(n, 1))
		s.At = at(n).At
		m.Reading(s)
	}
	assert.Zero(t, m.rows[0].In)
}

func TestManyStagesScroll(t *testing.T) {
	t.Parallel()
	m, s := &Model{}, &api.Stages{At: start}
	for n := range 100 {
		s.Stages = append(s.Stages, api.Stage{Name: fmt.Sprint("stage", n)})
	}
	m.Reading(s)
	for _, step := range []string{"", strings.Repeat("j", 50), strings.Repeat("j", 80), strings.Repeat("k", 30)} {
		keys(m, step)
		lines := m.View(80, 12)
		require.LessOrEqual(t, len(lines), 11)
		assert.Contains(t, text(m, 12), "> "+m.selected+" ")
	}
}

func TestAProgramThatWasStartedAnew(t *testing.T) {
	t.Parallel()
	m := &Model{}
	m.Reading(at(100))
	now := at(1)
	now.At = start.Add(101 * time.Second)
	m.Reading(now)
	assert.Zero(t, m.rows[0].In)
	assert.Zero(t, m.rows[0].Wait)
}

func TestAnotherReplicaIsNotTakenForTheLastOne(t *testing.T) {
	t.Parallel()
	for begun, ended := range map[string]string{"c7": "\r", "p": "y"} {
		var m, fresh Model
		m.Reading(at(1))
		keys(&m, begun)
		m.Switched()
		m.Reading(at(100))
		fresh.Reading(at(100))
		assert.Equal(t, fresh.rows, m.rows, "no rates from the counts of two")
		assert.Contains(t, text(&m, 20), "another replica")
		assert.Equal(t, Order{}, keys(&m, ended))
	}
}

func TestKeysDoNotCountOnFromWhatAnotherReplicaWasOrdered(t *testing.T) {
	t.Parallel()
	for _, settled := range []string{"before", "after", "not yet"} {
		m := &Model{}
		m.Reading(at(1))
		o := keys(m, "c50\r")
		if settled == "before" {
			m.Settled(o, true)
		}
		m.Switched()
		m.Reading(at(100))
		if settled == "after" {
			m.Settled(o, true)
		}
		m.Reading(at(101))
		assert.Equal(t, Order{Resize, "parse", 5}, keys(m, "+"), settled)
		if settled == "not yet" {
			m.Settled(o, false)
		}
		m.Reading(at(102))
		assert.Equal(t, 5, m.rows[0].Concurrency, settled)
	}
}

// Zeros would say that a stage under load stands still.
func TestRatesTakeTwoReadingsOfOneProgram(t *testing.T) {
	t.Parallel()
	const unknown, known = `work +9/10 +2/2( +-){6} +\d+\n`, `work +9/10 +2/2 +100% +100 +50.0 +50.0 +200ms +40.0ms +\d+\n`
	m := &Model{}
	read := func(second, uptime uint64) string {
		s := at(uptime)
		s.At, s.Bus.Accepted = at(second).At, 100*uptime
		m.Reading(s)
		return text(m, 24)
	}
	assert.Regexp(t, unknown, read(0, 60))
	assert.Regexp(t, known, read(1, 61))
	assert.Regexp(t, unknown, read(30, 1), "the program was started anew")
	assert.Regexp(t, known, read(31, 2))
}

// The keys + and c change the concurrency of that stage.
func TestTheSelectedStageSaysWhyMoreHandlersDoNotHelp(t *testing.T) {
	t.Parallel()
	m, s := &Model{}, at(1)
	s.Stages[1].WaitsFor = "credits"
	m.Reading(s)
	assert.NotContains(t, text(m, 24), "credits")
	keys(m, "j")
	assert.Contains(t, text(m, 24), "\nwork: all credits are in handlers")
	for says, stage := range map[string]api.Stage{
		"it waits for room in the next stage": {WaitsFor: api.WaitsForNextStage},
		"it waits for keys":                   {WaitsFor: api.WaitsForKeys, BehindKeys: 3},
		"a call has run for 42s":              {WaitsFor: api.WaitsForKeys, Straggler: true, OldestCall: "42s"},
	} {
		stage.Name = "work"
		m.Reading(&api.Stages{At: s.At, Stages: []api.Stage{stage}})
		assert.Contains(t, text(m, 24), "\nwork: "+says)
	}
	m.Reading(&api.Stages{At: s.At, Stages: []api.Stage{{Name: "work", WaitsFor: api.WaitsForKeys}}})
	assert.NotContains(t, text(m, 24), "waits for keys", "none is known to wait for one")
}

// A wait of 0 would clear the very stage in which everything waits.
func TestAStageThatIsStuckHasNoTimesOfZero(t *testing.T) {
	t.Parallel()
	m := &Model{}
	for n := range uint64(2) {
		s := at(1)
		s.At = at(n).At
		m.Reading(s)
	}
	assert.Regexp(t, `work +9/10 +2/2 +100% +0 +0 +0 +- +- +1\n`, text(m, 24))
	assert.Regexp(t, `parse +0/10 +0/4 +0%( +0){6}\n`, text(m, 24), "it has nothing to do")
}

func TestRatesDoNotStayThoseOfATimeWithoutReadings(t *testing.T) {
	t.Parallel()
	m := &Model{}
	for n := range uint64(window + 1) {
		m.Reading(at(n))
	}
	for n := range uint64(2) { // ten minutes later, when the bus has just stopped
		s := at(600)
		s.At = at(600 + n).At
		m.Reading(s)
	}
	assert.Zero(t, m.rows[0].Done)
}

// The screen draws one line less than the terminal has.
func TestALowTerminalShowsWhatIsAskedAndWhatCameOfIt(t *testing.T) {
	t.Parallel()
	m := &Model{}
	m.Reading(at(1))
	m.Trouble("no answer")
	keys(m, "jp")
	for height := range 9 {
		assert.LessOrEqual(t, len(m.View(20, height)), max(1, height-1))
		assert.Contains(t, text(m, height), "suspend work?")
		if height >= 4 {
			assert.Contains(t, text(m, height), "> work ")
			assert.Contains(t, text(m, height), "no answer")
		}
	}
}

// Keys is what a new keyboard makes of one read.
func Keys(sent []byte) []Key { return new(Keyboard).Keys(sent, false) }

func TestAStageThatIsStuckIsSortedByItsOldest(t *testing.T) {
	t.Parallel()
	for title, presses := range map[string]string{"WAIT": "<<<", "SERVICE": "<<"} {
		m := &Model{}
		for n := range uint64(2) {
			s := at(n)
			s.Stages = append(s.Stages,
				api.Stage{Name: "later", Depth: 5, Delayed: 5, OldestWait: "0s"},
				api.Stage{Name: "stuck", Depth: 5, InFlight: 1, OldestWait: "1m", OldestCall: "1m"})
			m.Reading(s)
		}
		keys(m, presses)
		assert.Regexp(t, title+`▼.*\n  stuck .*\n  work .*\n> parse .*\n  store .*\n  later `, text(m, 24))
	}
}

// No reading puts it right while the server hangs, and the next key would order nearly the same.
func TestAChangeThatFailedIsNotShownOrCountedOnFrom(t *testing.T) {
	t.Parallel()
	m := &Model{}
	m.Reading(at(1))
	m.Reading(at(2))
	m.Settled(keys(m, "jc50\r"), false)
	assert.Regexp(t, `work +9/10 +2/2 +100% `, text(m, 24))
	o := keys(m, "+")
	assert.Equal(t, Order{Resize, "work", 3}, o)
	m.Settled(o, true)
	m.Settled(keys(m, "c50\r"), false)
	o = keys(m, "+")
	assert.Equal(t, Order{Resize, "work", 4}, o, "the change before it was made")

	m.Switched()
	m.Reading(at(100))
	next := keys(m, "c50\r")
	m.Settled(o, true)
	m.Settled(next, false)
	assert.Equal(t, Order{Resize, "work", 3}, keys(m, "+"), "but not at this replica")
}

// The view follows the selection, so the first row that is seen may not be the largest.
func TestStagesThatDoNotFitAreToldOf(t *testing.T) {
	t.Parallel()
	m, s := &Model{}, &api.Stages{At: start}
	for n := range 100 {
		s.Stages = append(s.Stages, api.Stage{Name: fmt.Sprint("stage", n), Depth: n})
	}
	s.Stages[1].WaitsFor = api.WaitsForCredits
	m.Reading(s)
	assert.Contains(t, text(m, 12), "\nstages 1 to 6 of 100\n")
	keys(m, "s")
	assert.Contains(t, text(m, 12), "\nstages 95 to 100 of 100\n")
	keys(m, "k")
	assert.Contains(t, text(m, 12), "\nstages 94 to 99 of 100  stage1: all credits")
	assert.NotContains(t, text(m, 106), " of 100")
}

func TestTheOrderOfTheBusIsTurnedRoundToo(t *testing.T) {
	t.Parallel()
	m := &Model{}
	m.Reading(at(1))
	keys(m, "r")
	assert.Regexp(t, `STAGE▲.*\n  store .*\n  work .*\n> parse `, text(m, 24))
}
