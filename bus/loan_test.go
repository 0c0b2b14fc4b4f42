package bus_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/retry"
)

func needsAssertions(t *testing.T) {
	t.Helper()
	if !invariant.Enabled {
		t.Skip("needs the race detector or the tag invariants")
	}
}

// hoard keeps envelopes for longer than it may.
type hoard struct {
	mu   sync.Mutex
	kept []*bus.Envelope
}

func (h *hoard) keep(e *bus.Envelope) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.kept = append(h.kept, e)
}

func (h *hoard) Append(entries []bus.Entry) error {
	for _, en := range entries {
		h.keep(en.Envelope)
	}
	return nil
}

// requirePoisoned requires n envelopes, each use of which panics with these words. It would
// publish them to s.
func (h *hoard) requirePoisoned(t *testing.T, s *bus.Stage, n int, words string) {
	t.Helper()
	synctest.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	require.Len(t, h.kept, n)
	ctx, p := t.Context(), s.Producer()
	defer p.Close()
	for _, e := range h.kept {
		require.Contains(t, fmt.Sprint(e.Payload), words)
		for name, use := range map[string]func(){
			"Attempt":             func() { e.Attempt() },
			"Clone":               func() { e.Clone() },
			"Deadline":            func() { e.Deadline() },
			"Header":              func() { e.Header("h") },
			"ID":                  func() { e.ID() },
			"Push":                func() { e.Push("s") },
			"Redelivered":         func() { e.Redelivered() },
			"Rekey":               func() { e.Rekey("k") },
			"Reply":               func() { e.Reply(1) },
			"SetDeadline":         func() { e.SetDeadline(time.Time{}) },
			"SetHeader":           func() { e.SetHeader("h", "v") },
			"TextID":              func() { e.TextID() },
			"Publish":             func() { _ = s.Publish(ctx, e) },
			"TryPublish":          func() { _ = s.TryPublish(e) },
			"PublishAfter":        func() { _, _ = s.PublishAfter(ctx, time.Second, e) },
			"PublishBatch":        func() { _, _ = s.PublishBatch(ctx, []bus.Envelope{*e}, nil) },
			"Call":                func() { _, _ = s.Call(ctx, e) },
			"Producer.Publish":    func() { _ = p.Publish(ctx, e) },
			"Producer.TryPublish": func() { _ = p.TryPublish(e) },
			"Batch.Publish": func() {
				batch := p.Begin(2)
				*batch.Next(), *batch.Next() = *e, *e
				_, _ = batch.Publish(ctx)
			},
		} {
			assert.Contains(t, panicOf(use), words, name)
		}
	}
}

func panicOf(f func()) (text string) {
	defer func() { text = fmt.Sprint(recover()) }()
	f()
	return ""
}

func TestAnEnvelopeKeptByAHandlerIsPoisoned(t *testing.T) {
	needsAssertions(t)
	for name, end := range map[string]func() error{
		"ack":   func() error { return nil },
		"nack":  func() error { return errors.New("no") },
		"panic": func() error { panic("no") },
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				var own, copies hoard
				keeping := func(h *hoard) bus.Handler {
					return func(_ context.Context, e *bus.Envelope) error {
						h.keep(e)
						return end()
					}
				}
				once := bus.StageConfig{Retry: retry.Policy{MaxAttempts: 1}}
				s := bustest.Stage(t, b, "s", once, keeping(&own))
				topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub}, nil)
				_, err := topic.Subscribe("sub", once, bus.LagWait, keeping(&copies))
				require.NoError(t, err)
				for range 3 {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
					require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{}))
				}
				own.requirePoisoned(t, s, 3, `a handler of stage "s"`)
				copies.requirePoisoned(t, s, 3, `a handler of stage "t.sub"`)
			})
		})
	}
}

// The next call has the same place in the queue, and its envelope is another one all the same.
func TestAKeptEnvelopeIsPoisonedDuringTheNextCall(t *testing.T) {
	needsAssertions(t)
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		var last *bus.Envelope
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1}, func(_ context.Context, e *bus.Envelope) error {
			if last != nil {
				e.Reply(panicOf(func() { last.Reply("stale") }))
			}
			last = e
			return nil
		})
		first, err := s.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		got, _, err := s.CallAs[string](t.Context(), &bus.Envelope{})
		require.NoError(t, err)
		require.Contains(t, got, fmt.Sprintf("envelope %d ", first.ID))
	})
}

func TestAnEnvelopeKeptByTheJournalOrTheDropHookIsPoisoned(t *testing.T) {
	needsAssertions(t)
	var recorded, dropped hoard
	c := bus.Config{Journal: &recorded, Hooks: bus.Hooks{Drop: func(all []bus.DropInfo) { dropped.keep(&all[0].Envelope) }}}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("no") })
		bustest.Start(t, b)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		recorded.requirePoisoned(t, s, 2, "the journal")
		dropped.requirePoisoned(t, s, 1, "the drop hook")
	})
}

func TestAnEnvelopeKeptFromABatchIsPoisoned(t *testing.T) {
	needsAssertions(t)
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
		var h hoard
		p := s.Producer()
		defer p.Close()
		h.keep(p.Begin(1).Next()) // is discarded
		batch := p.Begin(2)
		h.keep(batch.Next())
		h.keep(batch.Next())
		n, err := batch.Publish(t.Context())
		require.NoError(t, err)
		require.Equal(t, 2, n)
		h.requirePoisoned(t, s, 3, "a batch")
	})
}
