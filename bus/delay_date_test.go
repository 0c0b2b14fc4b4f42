package bus_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// In no bubble: only outside of one are the wall clock and the monotonic one read at different moments.
func TestPublishesForOneDateKeepTheirOrder(t *testing.T) {
	const n = 100
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.InOrder}, ack)
	bustest.Start(t, b)
	date := time.Date(time.Now().Year()+2, time.January, 1, 9, 0, 0, 0, time.UTC)
	var published, listed []uint64
	for range n {
		published = append(published, must(s.PublishAt(t.Context(), date, &bus.Envelope{})))
	}
	for _, d := range s.Delayed() {
		listed = append(listed, d.ID)
		require.True(t, s.CancelDelayed(d.ID))
	}
	st := bustest.Drain(t, b).Stats
	require.Equal(t, published, listed)
	require.EqualValues(t, n, st.Accepted)
	require.Zero(t, st.Completed)
}

func TestPublishesForOneDateKeepTheirOrderInARestore(t *testing.T) {
	const n = 100
	date := time.Date(time.Now().Year()+2, time.January, 1, 9, 0, 0, 0, time.UTC)
	journal := &unfinished{work: map[uint64]*resumption{}}
	b := bustest.New(t, bus.Config{Journal: journal})
	s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
	bustest.Start(t, b)
	var published, listed []string
	for i := range n {
		published = append(published, strconv.Itoa(i))
		must(s.PublishAt(t.Context(), date, &bus.Envelope{Key: published[i]}))
	}
	require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
	require.EqualValues(t, n, bustest.RequireBalanced(t, b).Abandoned)

	b = bustest.New(t, bus.Config{})
	s = bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
	bustest.Start(t, b)
	for _, left := range journal.left() {
		require.WithinDuration(t, date, left.due, 0)
		require.NoError(t, left.publishTo(t.Context(), b))
	}
	for _, d := range s.Delayed() {
		listed = append(listed, d.Key)
		require.True(t, s.CancelDelayed(d.ID))
	}
	require.Zero(t, bustest.Drain(t, b).Stats.Completed)
	require.Equal(t, published, listed)
}

// A journal that takes its time does not put off what it was told.
func TestTheJournalIsToldWhenAPublishARetryAndARedriveAreDue(t *testing.T) {
	for _, takes := range []time.Duration{0, time.Second} {
		var due []time.Time
		journal := journalFunc(func(entries []bus.Entry) error {
			for _, e := range entries {
				if e.Op == bus.OpDelay {
					due = append(due, e.Due)
					time.Sleep(takes)
				}
			}
			return nil
		})
		bustest.Run(t, bus.Config{Journal: &journal}, func(t *testing.T, b *bus.Bus) {
			var called []time.Time
			answers := []error{bus.RetryAfter(time.Minute), bus.DeadLetter("for now"), nil}
			s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}, func(context.Context, *bus.Envelope) error {
				called = append(called, time.Now().Round(0))
				return answers[len(called)-1]
			})
			bustest.Start(t, b)
			must(s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
			time.Sleep(time.Hour)
			must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{Delay: time.Hour}))
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
			require.Len(t, due, 3)
			require.Equal(t, called, due, "with a journal of %v", takes)
		})
	}
}
