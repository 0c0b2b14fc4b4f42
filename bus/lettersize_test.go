package bus_test

import (
	"context"
	"encoding/json"
	"math"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// unsized is a payload whose size cannot be had.
type unsized func()

func (u unsized) Size() int {
	u()
	return 1 << 30
}

// A payload that misbehaves when it is asked for its size still becomes a
// letter, and its stage goes on.
func TestLettersOfUnsizedPayloads(t *testing.T) {
	for name, misbehave := range map[string]func(){
		"panic": func() { panic("no size") }, "goexit": runtime.Goexit, "nil": nil,
	} {
		t.Run(name, func(t *testing.T) {
			var where []string
			c := bus.Config{Hooks: bus.Hooks{Panic: func(p bus.PanicInfo) { where = append(where, p.Where) }}}
			letterBus(t, c, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
				for range 3 {
					letter(t, s, bus.Envelope{Payload: unsized(misbehave)})
				}
				require.Equal(t, 3, b.Letters().Stats().Count)
				require.Less(t, b.Letters().Stats().Bytes, int64(10_000))
				require.Equal(t, []string{"size", "size", "size"}, where)
				require.EqualValues(t, 3, bustest.RequireBalanced(t, b).Panics)
			})
		})
	}
}

func TestALetterThatIsTooLargeEvictsNoOther(t *testing.T) {
	for name, size := range map[string]sized{"large": 60_000, "huge": math.MaxInt} {
		t.Run(name, func(t *testing.T) {
			letterBus(t, bus.Config{DeadLetters: bus.LetterBounds{MaxBytes: 50_000}}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
				ids := []uint64{letter(t, s, bus.Envelope{}), letter(t, s, bus.Envelope{})}
				before := b.Letters().Stats()
				letter(t, s, bus.Envelope{Payload: size})
				require.Equal(t, ids, idsOf(b.Letters().List(bus.LetterFilter{})))
				require.Equal(t, bus.LetterStats{Count: 2, Bytes: before.Bytes, Added: 3, Evicted: 1}, b.Letters().Stats())
			})
		})
	}
}

func TestTheBytesOfHugeLettersDoNotOverflow(t *testing.T) {
	letterBus(t, bus.Config{DeadLetters: bus.LetterBounds{MaxBytes: math.MaxInt64}}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		for range 4 {
			letter(t, s, bus.Envelope{Payload: sized(math.MaxInt / 3)})
			require.Positive(t, b.Letters().Stats().Bytes)
		}
	})
}

func TestALetterThatIsTooLargeForALoweredBoundEvictsNoOther(t *testing.T) {
	letterBus(t, bus.Config{}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		ids := []uint64{letter(t, s, bus.Envelope{}), letter(t, s, bus.Envelope{})}
		for range 100 {
			letter(t, s, bus.Envelope{Payload: sized(60_000)})
		}
		b.Letters().Purge(bus.LetterFilter{ID: letter(t, s, bus.Envelope{Payload: sized(60_000)})}) // it keeps its place in the list
		require.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxBytes = 50_000 }))
		require.Equal(t, ids, idsOf(b.Letters().List(bus.LetterFilter{})))
		require.EqualValues(t, 100, bustest.RequireBalanced(t, b).Letters.Evicted)
	})
}

// Each letter has its own copy of it.
func TestANewKeyCountsInTheSizeOfALetter(t *testing.T) {
	bustest.Run(t, bus.Config{DeadLetters: bus.LetterBounds{MaxBytes: 50_000}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Rekey(strings.Repeat("1", 60_000))
			return bus.DeadLetter("no")
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		bustest.Drain(t, b)
		require.Equal(t, bus.LetterStats{Added: 1, Evicted: 1}, bustest.RequireBalanced(t, b).Letters)
	})
}

func TestBytesAndTextsCountUnderAnyName(t *testing.T) {
	text := strings.Repeat("1", 60_000)
	letterBus(t, bus.Config{DeadLetters: bus.LetterBounds{MaxBytes: 50_000}}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		letter(t, s, bus.Envelope{Payload: json.RawMessage(text)})
		letter(t, s, bus.Envelope{Payload: json.Number(text)})
		for _, m := range []*bus.Meta{{Idempotency: text}, {Sender: text}, {Class: text}} {
			letter(t, s, bus.Envelope{Meta: m})
		}
		require.Equal(t, bus.LetterStats{Added: 5, Evicted: 5}, bustest.RequireBalanced(t, b).Letters)
	})
}
