package bus_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"unsafe"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// lastWords fails an envelope by fail, and returns the error of its Call and its dead letter.
func lastWords(t *testing.T, shards int, fail func(*bus.Bus) error) (l bus.Letter, err error) {
	t.Helper()
	log := slog.New(slog.NewTextHandler(io.Discard, nil)) //nolint:sloglint // it has to format
	bustest.Run(t, bus.Config{Shards: shards, Logger: log}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return fail(b) })
		bustest.Start(t, b)
		r, refused := s.Call(t.Context(), &bus.Envelope{})
		require.NoError(t, refused)
		err = r.Error()
		bustest.Drain(t, b)
		all := b.Letters().List(bus.LetterFilter{})
		require.Len(t, all, 1)
		l = all[0]
	})
	require.Error(t, err)
	return l, err
}

type panicTrouble struct {
	Code int
	With any
}

// To print the first three overflows the stack, and a map that its owner writes to ends the program, too.
func TestPanicWithWhatCannotBePrintedSafely(t *testing.T) {
	cyclicMap, cyclicSlice := map[string]any{}, make([]any, 1)
	cyclicMap["self"], cyclicSlice[0] = cyclicMap, cyclicSlice
	for _, c := range []struct {
		value any
		text  string
	}{
		{cyclicMap, "a value of type map[string]interface {}"},
		{cyclicSlice, "a value of type []interface {}"},
		{&panicTrouble{With: cyclicSlice}, "a value of type *bus_test.panicTrouble"},
		{panicTrouble{With: map[int]int{}}, "a value of type bus_test.panicTrouble"},
		{make([]byte, 1<<20), "a value of type []uint8"},
		{&panicTrouble{7, []string{"a", "b"}}, "&{7 [a b]}"},
		{panicTrouble{7, io.EOF}, "{7 EOF}"},
		{(*panicTrouble)(nil), "<nil>"},
		{(*fs.PathError)(nil), "<nil>"},
		{errors.Join(io.EOF), "EOF"},
		{42, "42"},
	} {
		for _, shards := range []int{0, 2} {
			l, err := lastWords(t, shards, func(*bus.Bus) error { panic(c.value) })
			assert.Equal(t, "bus: handler panicked: "+c.text, l.Error)
			assert.ErrorContains(t, err, c.text)
		}
	}
}

type severalErrors []error

func (severalErrors) Error() string     { return "several" }
func (e severalErrors) Unwrap() []error { return e }

// nosyError reads the bus whenever it is asked anything.
type nosyError struct{ b *bus.Bus }

func (e nosyError) Error() string { e.look(); return "nosy" }
func (e nosyError) Is(error) bool { e.look(); return false }
func (e nosyError) Unwrap() error { e.look(); return nil }

func (e nosyError) look() {
	e.b.Letters().Stats()
	e.b.ReadStats(new(bus.Stats))
}

func TestOddErrorsOfHandlersEndAsLettersAndCanBeRead(t *testing.T) {
	for _, fail := range []func(*bus.Bus) error{
		func(*bus.Bus) error { return severalErrors{io.EOF} },
		func(b *bus.Bus) error { return nosyError{b} },
		func(*bus.Bus) error { return (*fs.PathError)(nil) },
		func(*bus.Bus) error { return (*bus.PanicError)(nil) },
		func(*bus.Bus) error { return (*bus.HopError)(nil) },
		func(*bus.Bus) error { return (*bus.EndError)(nil) },
		func(*bus.Bus) error { return (*bus.RejectedError)(nil) },
	} {
		for _, shards := range []int{0, 2} {
			l, err := lastWords(t, shards, fail)
			assert.NotEmpty(t, l.Error)
			assert.NotPanics(t, func() { assert.Contains(t, err.Error(), `at stage "work"`) })
		}
	}
}

// MaxBytes counts the lengths of texts, so it would not bound what they are cut from.
func TestLetterDoesNotKeepWhatItsTextsAreCutFrom(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Rekey(e.Key[1:])
			return errors.New(e.Key)
		})
		bustest.Start(t, b)
		request := strings.Repeat("x", 1<<20)
		memory, cut := weak.Make(unsafe.StringData(request)), request[:4]
		require.NoError(t, s.TryPublish(&bus.Envelope{
			Key: cut, Headers: []bus.Header{{Name: cut, Value: cut}},
			Meta: &bus.Meta{ID: cut, Sender: cut, Class: cut, Idempotency: cut},
		}))
		bustest.Drain(t, b)
		synctest.Wait() // for the worker, whose stack has the envelope
		runtime.GC()
		assert.Nil(t, memory.Value(), "the request is still in memory")
		all := b.Letters().List(bus.LetterFilter{Text: "xxxx"})
		require.Len(t, all, 1)
		assert.Equal(t, []bus.Header{{Name: "xxxx", Value: "xxxx"}}, all[0].Envelope.Headers)
		assert.Equal(t, "xxxx", all[0].Envelope.Meta.Idempotency)
	})
}
