package tune_test

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

type waitingJournal struct{ wait func() }

func (j *waitingJournal) Append([]bus.Entry) error {
	j.wait()
	return nil
}

// hangBed is a bus with the stage "s", and its API.
type hangBed struct {
	t     *testing.T
	bus   *bus.Bus
	stage *bus.Stage
	api   *tune.API
}

func newHangBed(t *testing.T, j bus.Journal) *hangBed {
	t.Helper()
	b := bustest.New(t, bus.Config{Journal: j})
	s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
	bustest.Start(t, b)
	return &hangBed{t: t, bus: b, stage: s, api: newAPI(t, b, tune.Options{})}
}

// hangs says since when each hangs.
type hangs struct{ journal, callback *time.Time }

func (h *hangBed) hangsAfter(d time.Duration) hangs {
	synctest.Sleep(d)
	var all api.Stages
	require.NoError(h.t, json.Unmarshal(do(h.api, "GET", "/v1/stages", "").Body.Bytes(), &all))
	return hangs{all.Bus.JournalHangs, all.Bus.CallbackHangs}
}

func (h *hangBed) advice() string { return do(h.api, "GET", "/v1/stages/s/advice", "").Body.String() }

// Its publishers are neither accepted nor refused, so that all else shows an idle bus.
func TestAJournalThatHangsIsSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := make(chan struct{})
		h := newHangBed(t, &waitingJournal{func() { <-disk }})
		seen := time.Now().Add(5 * time.Second).UTC()
		done := make(chan error, 1)
		go func() { done <- h.stage.Publish(t.Context(), &bus.Envelope{}) }()
		require.Zero(t, h.hangsAfter(9*time.Second))
		require.NotContains(t, h.advice(), "journal")
		want := hangs{journal: &seen}
		require.Equal(t, want, h.hangsAfter(time.Second))
		require.Equal(t, want, h.hangsAfter(time.Minute))
		require.Contains(t, h.advice(), "the journal hangs")
		close(disk)
		require.NoError(t, <-done)
		require.Zero(t, h.hangsAfter(time.Second), "before the recorder has looked again")
		require.NotContains(t, h.advice(), "journal")
		bustest.Drain(t, h.bus)
	})
}

// forgetfulJournal records accepts and nothing else.
type forgetfulJournal struct{}

func (forgetfulJournal) Append(entries []bus.Entry) error {
	if entries[0].Op == bus.OpAccept {
		return nil
	}
	return errors.New("no space left on device")
}

// Its work completes, so that all else shows a healthy bus.
func TestAJournalThatFailsIsSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHangBed(t, forgetfulJournal{})
		read := func() string { return do(h.api, "GET", "/v1/bus", "").Body.String() }
		require.NotContains(t, read(), "journal_errors")
		for range 3 {
			require.NoError(t, h.stage.TryPublish(&bus.Envelope{}))
		}
		synctest.Sleep(time.Second)
		require.Contains(t, read(), `"journal_errors":3`)
		bustest.Drain(t, h.bus)
	})
}

func TestAFewCallbacksBehindOneThatHangsAreSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHangBed(t, nil)
		seen := time.Now().Add(5 * time.Second).UTC()
		reader := make(chan struct{})
		for range 3 {
			require.NoError(t, h.stage.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { <-reader }}))
		}
		require.Equal(t, hangs{callback: &seen}, h.hangsAfter(10*time.Second))
		require.NotContains(t, h.advice(), "journal")
		close(reader)
		require.Zero(t, h.hangsAfter(time.Second))
		bustest.Drain(t, h.bus)
	})
}

func TestWhatIsAlwaysBusyButReturnsDoesNotHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHangBed(t, &waitingJournal{func() { time.Sleep(700 * time.Millisecond) }})
		var stop atomic.Bool
		done := make(chan error)
		go func() {
			var err error
			for err == nil && !stop.Load() {
				err = h.stage.Publish(t.Context(), &bus.Envelope{OnDone: func(bus.Result) { time.Sleep(4 * time.Second) }})
			}
			done <- err
		}()
		for range 60 {
			require.Zero(t, h.hangsAfter(time.Second))
		}
		var s bus.Stats
		h.bus.ReadStats(&s)
		require.Positive(t, s.JournalRunning)
		require.Positive(t, s.CallbacksPending)
		stop.Store(true)
		require.NoError(t, <-done)
		time.Sleep(10 * time.Minute)
		bustest.Drain(t, h.bus)
	})
}
