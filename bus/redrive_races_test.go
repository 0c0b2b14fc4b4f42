package bus_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// meddler is a policy that admits everything, and lets something happen when it is asked next.
type meddler struct {
	shedder.Passive

	next atomic.Pointer[func()]
}

func (m *meddler) Admit(*shedder.Request) shedder.Verdict {
	if f := m.next.Swap(nil); f != nil {
		(*f)()
	}
	return shedder.Verdict{}
}

// meddledWith runs f in both modes with a started bus whose stage has made one dead letter of that id,
// and calls what is given to meddle in the middle of the next redrive.
func meddledWith(t *testing.T, f func(t *testing.T, b *bus.Bus, s *bus.Stage, id uint64, meddle func(func()))) {
	t.Helper()
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		m := &meddler{}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: must(shedder.New(shedder.Config{Policy: m})), ShedInside: true}, fails)
		id := letter(t, s, bus.Envelope{})
		synctest.Wait()
		f(t, b, s, id, func(do func()) { m.next.Store(&do) })
	})
}

func TestARedriveThatAShutdownOvertakesLeavesItsLetter(t *testing.T) {
	for name, busy := range map[string]bool{"draining": true, "closed": false} {
		t.Run(name, func(t *testing.T) {
			meddledWith(t, func(t *testing.T, b *bus.Bus, s *bus.Stage, id uint64, meddle func(func())) {
				if busy {
					must(bustest.Stage(t, b, "other", bus.StageConfig{}, ack).PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
				}
				meddle(func() {
					go func() { _, _ = b.Shutdown(context.Background()) }() // finish gets the same answer
					synctest.Wait()
				})
				rep := redrive(t, b, bus.RedriveOptions{})
				require.Equal(t, name, b.Phase())
				require.Equal(t, 1, rep.Refused)
				require.ErrorIs(t, rep.Err, bus.ErrClosed)
				finish(t, b)
				require.Zero(t, readStage(s).FromRedrive)
				require.Equal(t, []uint64{id}, idsOf(b.Letters().List(bus.LetterFilter{})))
			})
		})
	}
}

// A stage that has lost its handler gives the envelope up on the goroutine that brings it.
func TestALetterThatFailsAgainBeforeItsRedriveHasEndedIsKeptOnce(t *testing.T) {
	meddledWith(t, func(t *testing.T, b *bus.Bus, s *bus.Stage, id uint64, meddle func(func())) {
		meddle(func() { require.NoError(t, s.RemoveHandler()) })
		require.Equal(t, bus.RedriveReport{Redriven: 1}, redrive(t, b, bus.RedriveOptions{}))
		l, ok := b.Letters().Get(id)
		require.True(t, ok)
		require.Equal(t, 1, l.Redrives)
		require.Equal(t, 1, b.Letters().Stats().Count)
		require.Equal(t, 1, b.Letters().Purge(bus.LetterFilter{}))
		require.Equal(t, bus.LetterStats{Added: 2, Purged: 1}, b.Letters().Stats())
		finish(t, b)
	})
}

func TestALetterThatGetsTooOldDuringItsRedriveLeavesTheStoreOnce(t *testing.T) {
	runInBothModes(t, bus.Config{DeadLetters: bus.LetterBounds{MaxAge: time.Second / 2}, Journal: &slowAccepts{}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, fails)
		bustest.Start(t, b)
		letter(t, s, bus.Envelope{Payload: "slow"})
		require.Equal(t, bus.RedriveReport{Redriven: 1}, redrive(t, b, bus.RedriveOptions{Delay: time.Minute}))
		st := b.Letters().Stats()
		require.Zero(t, st.Count)
		require.Zero(t, st.Bytes)
		next := letter(t, s, bus.Envelope{})
		require.Equal(t, []uint64{next}, idsOf(b.Letters().List(bus.LetterFilter{})))
		finish(t, b)
	})
}

// refusedRedrives is slowAccepts that can refuse, when its time is over.
type refusedRedrives struct {
	slowAccepts

	refuses atomic.Bool
}

func (j *refusedRedrives) Append(entries []bus.Entry) error {
	if err := j.slowAccepts.Append(entries); err != nil || !j.refuses.Load() {
		return err
	}
	return errors.New("disk full")
}

// An eviction says that work was lost, and raises an alert.
func TestALetterThatABoundMeetsDuringItsRedriveIsEvictedOnlyIfItIsRefused(t *testing.T) {
	for _, bounds := range []bus.LetterBounds{{MaxAge: time.Second / 2}, {MaxBytes: 1000}} {
		for evicted, refused := range []bool{false, true} {
			j := &refusedRedrives{}
			runInBothModes(t, bus.Config{Journal: j}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, fails)
				bustest.Start(t, b)
				letter(t, s, bus.Envelope{}) // so that there is an older one to evict in its place
				id := letter(t, s, bus.Envelope{Payload: "slow", Key: strings.Repeat("k", 1000)})
				time.AfterFunc(3*time.Second/4, func() { _ = b.Tune(func(c *bus.Config) { c.DeadLetters = bounds }) })
				j.refuses.Store(refused)
				rep := redrive(t, b, bus.RedriveOptions{Filter: bus.LetterFilter{ID: id}, Delay: time.Minute})
				j.refuses.Store(false)
				require.Equal(t, evicted, rep.Refused)
				st, older := b.Letters().Stats(), 0
				if bounds.MaxAge > 0 {
					older = 1
				}
				require.EqualValues(t, older+evicted, st.Evicted, "%+v, refused: %v", bounds, refused)
				require.Equal(t, 1-older, st.Count)
				finish(t, b)
			})
		}
	}
}

// While a redrive asks other shards for a place it counts nowhere. So a shutdown may find everything
// drained, and would abandon what leaves the store after that.
func TestARedriveThatFindsItsPlaceAfterAShutdownHasBegunLeavesItsLetter(t *testing.T) {
	onShards(t, "2 shards", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 2}, fails)
		id := letter(t, s, bus.Envelope{})
		must(s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
		later := must(s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{}))
		said := make(chan bus.RedriveReport, 1)
		release := s.HoldAcquirer(func() {
			go func() { said <- must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{})) }()
			synctest.Wait()
		})
		go func() { _, _ = b.Shutdown(context.Background()) }() // finish gets the same answer
		synctest.Wait()
		cancelled := s.CancelDelayed(later)
		release()
		require.True(t, cancelled)
		require.ErrorIs(t, (<-said).Err, bus.ErrClosed)
		refusal, ok := errors.AsType[*bus.RejectedError](s.TryPublish(&bus.Envelope{}))
		require.True(t, ok)
		require.Equal(t, 1, refusal.Depth, "the place is free again")
		finish(t, b)
		require.Zero(t, readStage(s).FromRedrive)
		require.Contains(t, idsOf(b.Letters().List(bus.LetterFilter{})), id)
	})
}
