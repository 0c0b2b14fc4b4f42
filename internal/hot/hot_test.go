package hot_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/hot"
)

func first(h *hot.Keys[int]) [3]uint64 {
	key, count, total := h.First()
	return [3]uint64{uint64(key), count, total}
}

func TestAKeyThatComesLateIsFoundAmongMany(t *testing.T) {
	var h hot.Keys[int]
	for i := range 8000 {
		h.Note(100+i, 1)
		if i >= 6000 {
			h.Note(7, 1)
		}
	}
	key, count, total := h.First()
	require.Equal(t, 7, key)
	require.EqualValues(t, 10_000, total)
	require.GreaterOrEqual(t, count, uint64(2000))
	require.LessOrEqual(t, count, 2000+total/16)
}

func TestSamplesFade(t *testing.T) {
	var h hot.Keys[int]
	h.Note(0, 48)
	require.Equal(t, [3]uint64{0, 0, 48}, first(&h), "no key counts in the total alone")
	h.Note(7, 16)
	h.Fade(20)
	require.Equal(t, [3]uint64{7, 4, 16}, first(&h))
	h.Halve(1000)
	require.Zero(t, first(&h))

	var none *hot.Keys[int]
	none.Fade(0)
	require.Zero(t, first(none))
}
