package shedder_test

import (
	"context"
	"errors"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
)

func TestAcquireGivesThePlaceBackIfTheCausePanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAcquirer(t, shedder.Config{Concurrency: 1})
		a.start(t.Context(), "busy", class(0))
		ctx, cancel := context.WithCancelCause(t.Context())
		go func() { assert.Panics(t, func() { _, _ = a.s.Acquire(ctx, class(0)) }) }()
		synctest.Wait()
		cancel((*fs.PathError)(nil)) // its Unwrap panics
		synctest.Wait()
		a.pass("busy")
		require.Zero(t, a.state().Promises.Outstanding)
	})
}

// unnoticed is a context whose end does not wake a caller, as if that were waiting for a processor.
type unnoticed struct{ context.Context }

func (unnoticed) Done() <-chan struct{} { return nil }

func TestATurnAfterTheContextsDeadlineTellsItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAcquirer(t, shedder.Config{Concurrency: 1})
		a.start(t.Context(), "busy", class(0))
		cause := errors.New("the budget is used up")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, cause)
		defer cancel()
		a.start(unnoticed{ctx}, "late", class(0))
		a.sleep(2 * time.Second)
		a.pass("busy")
		require.ErrorIs(t, a.fault["late"], cause)
		require.ErrorIs(t, a.fault["late"], shedder.ErrDeadline)
		require.NotErrorIs(t, a.fault["late"], shedder.ErrShed)
		require.Zero(t, a.state().Promises.Outstanding)
	})
}
