package bus

import (
	"container/heap"

	"github.com/sedabus/seda/internal/queue"
)

// merger lines up by age what several parts have had in their queues. What comes from one
// part keeps its order in each class: the times of entry are too coarse to tell that.
type merger struct {
	runs runs
	from *Stage            // of the last
	open [maxClasses]*fifo // the runs from there
}

// add takes e. All of one part must come in a row.
func (m *merger) add(pool *queue.Pool[Envelope], e *Envelope, from *Stage) {
	if from != m.from {
		m.from, m.open = from, [maxClasses]*fifo{}
	}
	class := from.classOf(e)
	if m.open[class] == nil {
		m.open[class] = new(fifo)
		m.runs.Push(m.open[class])
	}
	m.open[class].Push(pool, e)
}

// line takes all out that was added.
func (m *merger) line(pool *queue.Pool[Envelope]) *fifo {
	line := new(fifo)
	for heap.Init(&m.runs); len(m.runs) > 1; {
		slot, _ := line.Slot(pool)
		if m.runs[0].Pop(pool, slot); m.runs[0].Len() > 0 {
			heap.Fix(&m.runs, 0)
		} else {
			heap.Pop(&m.runs)
		}
	}
	if len(m.runs) > 0 {
		line.AppendAll(m.runs[0])
	}
	return line
}

// runs is a heap of queues, none of them empty, by the age of their first.
type runs []*fifo

func (r *runs) Len() int           { return len(*r) }
func (r *runs) Less(i, j int) bool { return (*r)[i].Front().entered < (*r)[j].Front().entered }
func (r *runs) Swap(i, j int)      { (*r)[i], (*r)[j] = (*r)[j], (*r)[i] }

// Push is for package heap.
func (r *runs) Push(v any) {
	q, _ := v.(*fifo)
	*r = append(*r, q)
}

// Pop is for package heap.
func (r *runs) Pop() any {
	last := (*r)[len(*r)-1]
	*r = (*r)[:len(*r)-1]
	return last
}
