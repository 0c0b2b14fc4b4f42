package top

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
)

const (
	keysLine = "? help  q quit  up/down select  c concurrency  p suspend  s r sort  / filter" // in 80 columns
	around   = 5                                                                              // lines that are no stages, unless some are wrapped
	fewRows  = 3                                                                              // stages that wrapped lines leave room for
)

// helpWidth is where the help wraps on a wide terminal. The keys fit in 60 columns.
const helpWidth = 80

var helpLines = []string{
	"up, down, j, k   select; also PgUp, PgDn, Home, End, g, G",
	"+, -             one handler more or less at once",
	"c, Enter         type the concurrency",
	"p                suspend the stage (asks first), or resume",
	"s, left, right   sort by another column; r reverses",
	"/                filter stages by name; Esc shows all",
	"q, Ctrl-C        quit",
	"",
	"WAITING is out of the capacity, RUNNING out of the concurrency; of a topic it is " +
		"what subscribers have. BUSY, rates and times are of the last five seconds. DONE " +
		"counts calls, failed ones too. LOST is refused and dropped. LETTERS are the dead " +
		"letters since the start. Changes are in force at once: see sedactl history. " +
		"A … after the titles stands for columns that do not fit; sorting shows each.",
}

// View draws everything for a terminal of so many columns and lines. PageUp and PageDown go by
// as many stages as it has shown last.
func (m *Model) View(width, height int) []table.Line {
	if m.mode == helping {
		var lines []table.Line
		for _, t := range helpLines {
			lines = append(lines, table.Text(t).Wrap(min(width, helpWidth))...)
		}
		return append(lines, table.Line{}, table.Line{{Text: "any key goes back", Style: table.Dim}})
	}
	grid, shortened := m.grid(width)
	most := max(1, height-around-1)
	for m.page = most; m.page >= min(most, fewRows); m.page-- {
		if lines := m.lines(grid, shortened, width, width); len(lines) < height {
			return lines
		}
	}
	m.page = most
	return fit(m.lines(grid, shortened, width, 0), max(1, height-1))
}

// lines puts a page of the grid between texts that are wrapped at wrap, unless that is 0. What a
// text says to do is at its end.
func (m *Model) lines(grid []table.Line, shortened bool, width, wrap int) []table.Line {
	bus, wrong := m.head(width)
	lines := append([]table.Line{bus}, wrong.Wrap(wrap)...)
	from := min(max(0, m.at()-m.page+1), max(0, len(m.rows)-m.page))
	if len(m.rows) > 0 {
		lines = append(lines, grid[0])
		lines = append(lines, grid[1+from:min(len(grid), 1+from+m.page)]...)
	}
	hint := m.hint(shortened)
	if len(m.rows) > m.page { // else the first that is seen would pass for the first
		hint = slices.Insert(hint, 0, table.Span{Text: fmt.Sprintf("stages %d to %d of %d  ", from+1, from+m.page, len(m.rows)), Style: table.Bold})
	}
	return slices.Concat(lines, hint.Wrap(wrap), m.foot().Wrap(wrap))
}

// fit leaves out lines of a view with one stage at most, until it has no more than so many: the hint,
// the bus and the titles first. The foot stays, since keys act whether or not it is seen.
func fit(lines []table.Line, most int) []table.Line {
	for _, i := range []int{len(lines) - 2, 0, 1} {
		if len(lines) > most && i < len(lines)-1 {
			lines = slices.Delete(lines, i, i+1)
		}
	}
	return lines[max(0, len(lines)-most):]
}

// hint says what holds the selected stage up, before somebody gives it more handlers; or else its
// name, if the table has shortened that.
func (m *Model) hint(shortened bool) table.Line {
	switch i := m.at(); {
	case i >= 0 && m.rows[i].heldUp != "":
		return table.Line{{Text: table.Clean(m.selected + ": " + m.rows[i].heldUp), Style: table.Yellow}}
	case shortened:
		return table.Text(table.Clean(m.selected))
	}
	return table.Line{}
}

// head is two lines: the bus, and below it what is wrong with it or with the
// readings, so that a narrow terminal does not cut that off.
func (m *Model) head(width int) (bus, wrong table.Line) {
	if len(m.past) == 0 {
		return table.Text("waiting for the first reading"), table.Line{{Text: table.Clean(m.trouble), Style: table.Red}}
	}
	s := m.past[len(m.past)-1]
	switch {
	case m.trouble != "":
		wrong = table.Line{{Text: table.Clean(m.trouble), Style: table.Red}}
	case m.silence >= late:
		wrong = table.Line{{Text: fmt.Sprintf("nothing new for %.0f s", m.silence.Seconds()), Style: table.Red}}
	case s.Bus.JournalHangs != nil:
		wrong = table.Line{{Text: "no call of the journal has returned for " + table.Duration(s.At.Sub(*s.Bus.JournalHangs)), Style: table.Red}}
	case s.Bus.CallbacksBehind > 0:
		wrong = table.Line{{Text: table.Count(s.Bus.CallbacksBehind) + " completion callbacks wait for a slow one", Style: table.Red}}
	case len(s.Bus.Stalled) > 0:
		st := s.Bus.Stalled[0]
		text := fmt.Sprintf("shard %d is held up by %s for %s", st.Shard, st.Stage, table.Duration(s.At.Sub(st.Since)))
		if more := len(s.Bus.Stalled) - 1; more > 0 {
			text += fmt.Sprintf(", and %d more", more)
		}
		wrong = table.Line{{Text: table.Clean(text), Style: table.Red}}
	case s.Bus.CallbackHangs != nil:
		wrong = table.Line{{Text: "a completion callback has not returned for " + table.Duration(s.At.Sub(*s.Bus.CallbackHangs)), Style: table.Red}}
	case s.Bus.JournalErrors > m.past[0].Bus.JournalErrors:
		wrong = table.Line{{Text: "the journal fails; entries not recorded: " + table.Count(s.Bus.JournalErrors), Style: table.Red}}
	case len(s.Bus.Holds) > 0:
		wrong = table.Line{{Text: table.Clean("paused by " + s.Bus.Holds[0].By), Style: table.Yellow}}
	case s.Bus.SheddingOff:
		wrong = table.Line{{Text: "shedding is off", Style: table.Yellow}}
	}
	return busLine(s, width), wrong
}

// busLine shortens the name of the bus rather than lose its figures.
func busLine(s *api.Stages, width int) table.Line {
	const least = 8
	figures := table.Span{Text: fmt.Sprintf("  %s  %s  pending %s  dead letters %s",
		table.Clean(s.Bus.Phase), s.At.Local().Format("15:04:05"), table.Count(s.Bus.Pending), table.Count(s.Bus.Letters))}
	name := table.Clean(strings.TrimSpace("bus " + s.Bus.Name))
	return table.Line{{Text: table.Short(name, max(least, width-figures.Width())), Style: table.Bold}, figures}
}

func (m *Model) cells(r *Row) []table.Span {
	mark, style := " ", table.Plain
	if r.Name == m.selected {
		mark, style = ">", table.Bold
	}
	if r.Suspended {
		style = table.Yellow
	}
	running, busy := table.Count(r.Running), fmt.Sprintf("%.0f%%", r.Busy*100)
	switch {
	case r.pull: // how many consumers there are is not known
		running, busy = running+" pulled", "-"
	case !r.topic: // what that has is with its subscribers, and no concurrency bounds it
		running += "/" + table.Count(r.Concurrency)
	}
	ofLate := func(text string) string {
		if !r.measured {
			return "-"
		}
		return text
	}
	mean := func(d time.Duration, unfinished int) string {
		if d == 0 && unfinished > 0 { // none has got through to be timed
			return "-"
		}
		return ofLate(table.Duration(d))
	}
	return []table.Span{
		{Text: mark, Style: table.Bold},
		{Text: r.shortName(math.MaxInt), Style: style},
		{Text: table.Count(r.Depth) + "/" + table.Count(r.Capacity), Style: alarm(float64(r.Depth) / float64(max(1, r.Capacity)))},
		{Text: running},
		{Text: ofLate(busy)},
		{Text: ofLate(table.Rate(r.In))},
		{Text: ofLate(table.Rate(r.Done))},
		{Text: ofLate(table.Rate(r.Lost)), Style: alarm(r.Lost)},
		{Text: mean(r.Wait, r.Depth)},
		{Text: mean(r.Service, r.Running)},
		{Text: table.Count(r.Letters)},
	}
}

// alarm colours a share of what there is.
func alarm(part float64) table.Style {
	switch {
	case part >= 0.9:
		return table.Red
	case part >= 0.5:
		return table.Yellow
	}
	return table.Plain
}

func (m *Model) foot() table.Line {
	switch m.mode {
	case filtering:
		return table.Line{{Text: "show stages with: "}, {Text: m.input + "_", Style: table.Bold}}
	case entering:
		return table.Line{{Text: "concurrency of " + m.selected + ": "}, {Text: m.input + "_", Style: table.Bold}}
	case asking:
		return table.Line{{Text: "suspend " + m.selected + "? It starts no handler then. y/n", Style: table.Yellow}}
	case browsing, helping:
	}
	if m.note != "" {
		return table.Line{{Text: table.Clean(m.note), Style: table.Yellow}}
	}
	if n := len(m.past); n > 0 && m.filter != "" {
		text := fmt.Sprintf("%d of %d stages have %q; Esc shows all  ? help", len(m.rows), len(m.past[n-1].Stages), m.filter)
		return table.Line{{Text: table.Clean(text), Style: table.Bold}}
	}
	return table.Line{{Text: keysLine, Style: table.Dim}}
}
