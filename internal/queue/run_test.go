package queue

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestRunLeavesInOneStep(t *testing.T) {
	p := NewPool(NewShared[int]())
	var q, side FIFO[int]
	for i := range 10 * Len {
		side.PushSparing(&p, &i)
	}
	for left := side.Len() - 1; left > Len; left-- {
		q.PrependRun(&side)
		q.Skip(&p, 1)
		if n := q.MoveRun(&p, &side); n != left {
			t.Fatalf("moved %d of %d", n, left)
		}
	}
}

func TestRunTakesNoOtherValueAlong(t *testing.T) {
	p := NewPool(NewShared[int]())
	var q FIFO[int]
	var want []int // equal values came by the same step
	rnd := rand.New(rand.NewPCG(1, 2))
	for step := range 20_000 {
		var side FIFO[int]
		switch op := rnd.IntN(40); {
		case op == 0 || len(want) == 0:
			n := rnd.IntN(Len + 2*Small)
			for range n {
				side.PushSparing(&p, &step)
			}
			q.PrependRun(&side)
			want = append(slices.Repeat([]int{step}, n), want...)
		case op < 6:
			q.Push(&p, &step)
			want = append(want, step)
		case op < 10:
			q.PushFrontRange(&p, &Chunk[int]{Items: []int{step}}, 0, 1)
			want = slices.Insert(want, 0, step)
		case op < 30:
			n := 1 + rnd.IntN(q.Head().Size())
			q.Skip(&p, n)
			want = want[n:]
		default:
			n := q.MoveRun(&p, &side)
			mustHold(t, &side, slices.Repeat(want[:1], n))
			want = want[n:]
		}
		mustHold(t, &q, want)
	}
}

func mustHold(t *testing.T, q *FIFO[int], want []int) {
	t.Helper()
	var got []int
	for v := range q.All {
		got = append(got, *v)
	}
	if !slices.Equal(got, want) || q.Len() != len(want) {
		t.Fatalf("has %v, counted as %d; want %v", got, q.Len(), want)
	}
}
