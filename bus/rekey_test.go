package bus_test

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"unsafe"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// rekeyedBy publishes one with the key "old" to a stage s with h, and returns the one that comes to the stage "last".
// The stage "between", which has the dead letters of s unless they are stored, sends everything there.
func rekeyedBy(t *testing.T, b *bus.Bus, letters string, h bus.Handler) (got bus.Envelope) {
	t.Helper()
	bustest.Stage(t, b, "last", bus.StageConfig{Order: bus.ByKey}, func(_ context.Context, e *bus.Envelope) error {
		got = e.Clone()
		return nil
	})
	bustest.Stage(t, b, "between", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
		e.Push("last")
		return nil
	})
	s := bustest.Stage(t, b, "s", bus.StageConfig{DeadLetterTo: letters}, h)
	require.NoError(t, s.TryPublish(&bus.Envelope{Key: "old", Meta: &bus.Meta{ID: "order"}}))
	synctest.Wait()
	redrive(t, b, bus.RedriveOptions{})
	bustest.Drain(t, b)
	require.Equal(t, "order", got.TextID())
	return got
}

func TestACloneKeepsItsKeyAfterARekeyOfTheOriginal(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		require.Equal(t, "own", rekeyedBy(t, b, "", func(ctx context.Context, e *bus.Envelope) error {
			e.Rekey("new")
			c := e.Clone()
			c.Key = "own"
			return b.Publish(ctx, "between", &c)
		}).Key)
	})
}

func TestALetterTravelsWithTheKeyThatHasFailed(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		require.Equal(t, "old", rekeyedBy(t, b, "between", func(_ context.Context, e *bus.Envelope) error {
			e.Rekey("new")
			return bus.DeadLetter("no")
		}).Key)
	})
}

func TestARekeyStaysForARedriveAsAPushDoes(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		require.Equal(t, "new", rekeyedBy(t, b, "", func(_ context.Context, e *bus.Envelope) error {
			if e.Redelivered() {
				return nil
			}
			e.Rekey("new")
			e.Push("last")
			return bus.DeadLetter("no")
		}).Key)
	})
}

// Short keys share what carries them to the next stage, and long ones do not.
func TestRekeyTakesKeysOfAnyLength(t *testing.T) {
	runInBothModes(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, key string, e *bus.Envelope) error {
			e.Rekey(key)
			return nil
		}))
		bustest.Stage(t, b, "last", bus.StageConfig{Order: bus.ByKey}, func(_ context.Context, e *bus.Envelope) error {
			e.Reply(e.Key)
			return nil
		})
		bustest.Start(t, b)
		slip := bus.Via("last")
		for _, n := range []int{1, 64, 65, 1000} {
			key := strings.Repeat("k", n)
			got, _, err := s.CallAs[string](t.Context(), &bus.Envelope{Payload: key, Slip: slip})
			require.NoError(t, err)
			require.Equal(t, key, got)
		}
		finish(t, b)
	})
}

func TestRekeyKeepsWhateverTheMetaHas(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Rekey("new")
			return nil
		})
		bustest.Stage(t, b, "last", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
			m := cmp.Or(e.Meta, &bus.Meta{})
			value, _ := ctx.Value(m).(string)
			e.Reply(e.Key + m.ID + m.Sender + m.Class + m.Idempotency + value)
			return nil
		})
		values := func(key any) any {
			if _, ours := key.(*bus.Meta); ours {
				return "x"
			}
			return nil
		}
		slip := bus.Via("last")
		for _, m := range []*bus.Meta{{ID: "x"}, {Sender: "x"}, {Class: "x"}, {Idempotency: "x"}, {Values: values}} {
			got, _, err := s.CallAs[string](t.Context(), &bus.Envelope{Meta: m, Slip: slip})
			require.NoError(t, err)
			require.Equal(t, "newx", got, m)
		}
	})
}

func TestTheLetterOfAFailedHopHasTheKeyForItsStage(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Rekey("new")
			return nil
		})
		l, _ := b.Letters().Get(letter(t, s, bus.Envelope{Key: "old", Slip: bus.Via("missing")}))
		require.Equal(t, "new", l.Envelope.Key)
	})
}

func TestABusKeepsNoLongKeyOfWorkThatHasEnded(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, key string, e *bus.Envelope) error {
			e.Rekey(key)
			return nil
		}))
		bustest.Stage(t, b, "last", bus.StageConfig{Concurrency: 1}, func(_ context.Context, e *bus.Envelope) error {
			e.Reply(weak.Make(unsafe.StringData(e.Key)))
			return nil
		})
		var keys []weak.Pointer[byte]
		slip := bus.Via("last")
		for i := range 1000 {
			key, _, err := s.CallAs[weak.Pointer[byte]](t.Context(), &bus.Envelope{Payload: fmt.Sprintf("%01000d", i), Slip: slip})
			require.NoError(t, err)
			keys = append(keys, key)
		}
		finish(t, b)
		runtime.GC()
		kept := slices.DeleteFunc(keys, func(key weak.Pointer[byte]) bool { return key.Value() == nil })
		require.Less(t, len(kept), 32, "a shard keeps 16 to tell the hottest")
		runtime.KeepAlive(b)
	})
}

func TestRekeyKeepsKeysOfTheSameHashApart(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, key string, e *bus.Envelope) error {
			e.Rekey(key)
			return nil
		}))
		bustest.Stage(t, b, "last", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Reply(e.Key)
			return nil
		})
		keys, slip := twinsByHash(t), bus.Via("last")
		for i := range 200 {
			got, _, err := s.CallAs[string](t.Context(), &bus.Envelope{Payload: keys[i%2], Slip: slip})
			require.NoError(t, err)
			require.Equal(t, keys[i%2], got)
		}
		finish(t, b)
	})
}
