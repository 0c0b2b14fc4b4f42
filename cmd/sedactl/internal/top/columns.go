package top

import (
	"cmp"
	"slices"
	"time"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
)

// column is one of the table's, by which it can be sorted: the largest first,
// stages in the order of the bus.
type column struct {
	title   string
	spare   int // on a narrow terminal the column with the highest goes first; 0 stays
	compare func(a, b *Row) int
}

func most[T cmp.Ordered](of func(*Row) T) func(a, b *Row) int {
	return func(a, b *Row) int { return cmp.Compare(of(b), of(a)) }
}

// columns in their order. The bus's own order of stages is the way work takes,
// and it comes first.
var columns = []column{
	{"STAGE", 0, func(a, b *Row) int { return cmp.Compare(a.place, b.place) }},
	{"WAITING", 1, most(func(r *Row) int { return r.Depth })},
	{"RUNNING", 2, most(func(r *Row) int { return r.Running })},
	{"BUSY", 8, most(func(r *Row) float64 { return r.Busy })},
	{"IN/s", 9, most(func(r *Row) float64 { return r.In })},
	{"DONE/s", 4, most(func(r *Row) float64 { return r.Done })},
	{"LOST/s", 3, most(func(r *Row) float64 { return r.Lost })},
	{"WAIT", 5, most(func(r *Row) time.Duration { return cmp.Or(r.Wait, r.oldestWait) })},
	{"SERVICE", 7, most(func(r *Row) time.Duration { return cmp.Or(r.Service, r.oldestCall) })},
	{"LETTERS", 6, most(func(r *Row) uint64 { return r.Letters })},
}

const (
	suspendedMark = " (suspended)"
	leastName     = 24 // columns; rather than show less of the names, the table leaves figures out
)

// grid returns the titles and a line for each row. For so many columns it shortens the names, then
// the gaps, and then leaves out figures, but not those that it is sorted by. It says whether the
// name of the selected stage is shortened.
func (m *Model) grid(width int) (lines []table.Line, shortened bool) {
	titles := m.titles()
	rows := make([][]table.Span, len(m.rows))
	for i := range m.rows {
		rows[i] = m.cells(&m.rows[i])
	}
	m.widest.keep(titles, rows, width, m.filter)
	names := titles[1].Width(1, rows)
	room := func() int { return width - table.Width(table.Grid(0, titles, rows)) + names } // for the names
	if room() < min(names, leastName) {
		for i := range titles {
			titles[i].Gap = 1
		}
	}
	if out := m.leftOut(titles, rows, min(names, leastName)-room()); len(out) > 0 {
		titles = append(without(titles, out), table.Column{Title: "…", Gap: 1})
		for i := range rows {
			rows[i] = without(rows[i], out)
		}
	}
	left := max(leastName, room())
	for i := range m.rows {
		r := &m.rows[i]
		name := r.shortName(left)
		shortened = shortened || r.Name == m.selected && name != rows[i][1].Text
		rows[i][1].Text = name
	}
	return table.Grid(0, titles, rows), shortened
}

// widest is how wide the figures of each column have been, at this width of the terminal and with this
// filter. Were columns to get narrower again, others would come and go with each reading.
type widest struct {
	width  int
	filter string
	cells  []int // by title
}

// keep takes the rows in, and makes each column of figures as wide as it has been.
func (w *widest) keep(titles []table.Column, rows [][]table.Span, width int, filter string) {
	if w.cells == nil || w.width != width || w.filter != filter {
		*w = widest{width, filter, make([]int, len(titles))}
	}
	for i := 2; i < len(titles); i++ { // after the mark and the name
		w.cells[i] = (&table.Column{Min: w.cells[i]}).Width(i, rows)
		titles[i].Min = w.cells[i]
	}
}

// titles has the mark of the selection in front of those of columns.
func (m *Model) titles() []table.Column {
	titles := []table.Column{{}}
	for _, c := range columns {
		titles = append(titles, table.Column{Title: c.title, Right: true, Gap: 2})
	}
	titles[1].Right, titles[1].Gap = false, 1
	if m.reverse {
		titles[1+m.sorted].Title += "▲"
	} else {
		titles[1+m.sorted].Title += "▼"
	}
	return titles
}

// leftOut returns the indexes of the titles that go, if the table is too wide by over.
func (m *Model) leftOut(titles []table.Column, rows [][]table.Span, over int) (out []int) {
	if over <= 0 {
		return nil
	}
	over += 2 // for the sign that there are more
	for spare := len(columns) - 1; spare > 0 && over > 0; spare-- {
		if i := slices.IndexFunc(columns, func(c column) bool { return c.spare == spare }); i != m.sorted {
			out = append(out, 1+i)
			over -= titles[1+i].Gap + titles[1+i].Width(1+i, rows)
		}
	}
	return out
}

func without[T any](all []T, out []int) (rest []T) {
	for i, v := range all {
		if !slices.Contains(out, i) {
			rest = append(rest, v)
		}
	}
	return rest
}

// shortName is the name with its mark, in so many columns. It leaves out the middle: names differ at
// either end.
func (r *Row) shortName(width int) string {
	name, mark := []rune(table.Clean(r.Name)), ""
	if r.Suspended {
		mark = suspendedMark
	}
	if width -= len(mark); len(name) > width {
		name = slices.Replace(name, (width-1)/2, len(name)-width/2, '…')
	}
	return string(name) + mark
}
