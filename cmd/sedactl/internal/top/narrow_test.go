package top

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/internal/names"
	"github.com/sedabus/seda/tune/api"
)

// named is a model whose stages work and store have these names.
func named(work, store string) *Model {
	m := &Model{}
	for n := range uint64(2) {
		s := at(n)
		s.Stages[1].Name, s.Stages[2].Name = work, store
		m.Reading(s)
	}
	return m
}

func TestLongNamesGiveWayToFigures(t *testing.T) {
	t.Parallel()
	const prefix = "orders.fulfilment.warehouse.reservations."
	m := named(prefix+"eu-west", prefix+"us-east")
	keys(m, "j")
	assert.Equal(t, `bus shop  running  03:04:06  pending 7  dead letters 1

  STAGE▼                          WAITING RUNNING DONE/s LOST/s   WAIT LETTERS …
  parse                              0/10     0/4    100      0 1.00ms       0
> orders.fulfilme…vations.eu-west    9/10     2/2   50.0   50.0  200ms       1
  orders.fu…s.us-east (suspended) 0/1,000     0/1      0      0      0       0
orders.fulfilment.warehouse.reservations.eu-west
`+keysLine+"\n", textOf(m, 80, 24))
	m = named("work", "s")
	assert.Contains(t, textOf(m, 80, 24), "WAITING RUNNING BUSY IN/s DONE/s LOST/s   WAIT SERVICE LETTERS\n", "closer together, all fit")
}

func TestTheTableFitsAndHasTheColumnThatItIsSortedBy(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"work", strings.Repeat("w", leastName+1), strings.Repeat("w", names.MaxLen)} {
		m := named(name, name[1:])
		for _, c := range columns {
			for width := 40; width < 240; width++ {
				grid, _ := m.grid(width)
				assert.LessOrEqual(t, table.Width(grid), width)
				assert.Contains(t, grid[0].String(), c.title+"▼")
				titles, more := strings.CutSuffix(grid[0].String(), "…")
				assert.Equal(t, len(strings.Fields(titles)) < len(columns), more, "%d: %v", width, grid[0])
			}
			keys(m, "s")
		}
	}
}

// What to do comes last in a text.
func TestTextsAreWrappedWhileSomeStagesAreLeft(t *testing.T) {
	t.Parallel()
	m, s := &Model{}, &api.Stages{At: start}
	for n := range 100 {
		s.Stages = append(s.Stages, api.Stage{Name: fmt.Sprint("stage", n), Straggler: true, OldestCall: "42s"})
	}
	m.Reading(s)
	m.Trouble(strings.Repeat("no answer ", 10) + "trying again")
	m.Told(strings.Repeat("refused ", 15) + "ask its owner")
	for height := range 30 {
		assert.LessOrEqual(t, len(m.View(80, height)), max(1, height-1))
		shown := strings.ReplaceAll(textOf(m, 80, height), "\n", " ")
		for _, end := range []string{"trying again", "see sedactl inflight stage0", "ask its owner"} {
			assert.Equal(t, height >= 12, strings.Contains(shown, end), "%d lines: %s", height, end)
		}
	}
	assert.Contains(t, textOf(m, 80, 12), "\nstages 1 to 3 of 100 ")
}

func TestKeysGoByPagesAndToTheEnds(t *testing.T) {
	t.Parallel()
	m, s := &Model{}, &api.Stages{At: start}
	for n := range 100 {
		s.Stages = append(s.Stages, api.Stage{Name: fmt.Sprint(n)})
	}
	m.Reading(s)
	assert.Contains(t, text(m, 16), "stages 1 to 10 of")
	for _, c := range []struct {
		key Key
		to  string
	}{{PageDown, "10"}, {PageDown, "20"}, {PageUp, "10"}, {End, "99"}, {PageDown, "99"}, {Home, "0"}, {'G', "99"}, {'g', "0"}} {
		m.Key(c.key)
		assert.Equal(t, c.to, m.selected)
	}
}

func TestColumnsDoNotComeAndGoWithTheDigitsOfFigures(t *testing.T) {
	t.Parallel()
	for width := 60; width < 100; width++ {
		m, titles := &Model{}, map[string]bool{}
		for n := range uint64(8) {
			s := at(n)
			s.Stages[2].Depth = int(n % 2 * 1000)
			m.Reading(s)
			if grid, _ := m.grid(width); n > 0 {
				titles[grid[0].String()] = true
			}
		}
		assert.Len(t, titles, 1)
	}
}

func TestNoTextIsCutOffWithoutASign(t *testing.T) {
	t.Parallel()
	m, s := &Model{}, at(1)
	s.Bus.Name = strings.Repeat("b", names.MaxLen)
	m.Reading(s)
	assert.Contains(t, textOf(m, 80, 24), "b…  running  03:04:06  pending 7  dead letters 1\n")
	m.Told(strings.Repeat("refused ", 1<<16))
	assert.True(t, strings.HasSuffix(textOf(m, 80, 24), "…\n"))
	keys(m, "?")
	assert.Equal(t, strings.Fields(text(m, 24)), strings.Fields(textOf(m, 60, 24)))
}
