package otel_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/otel"
)

// byAttributes samples the spans that have all these attributes when they start.
type byAttributes []attribute.KeyValue

func (want byAttributes) ShouldSample(p sdk.SamplingParameters) sdk.SamplingResult {
	for _, a := range want {
		if !slices.Contains(p.Attributes, a) {
			return sdk.SamplingResult{Decision: sdk.Drop}
		}
	}
	return sdk.SamplingResult{Decision: sdk.RecordAndSample}
}

func (byAttributes) Description() string { return "by attributes" }

func TestSamplerSeesTheAttributesOfTheStage(t *testing.T) {
	provider, kept := traced(byAttributes{
		attribute.String("messaging.system", "seda"),
		attribute.String("messaging.operation.name", "process"),
		attribute.String("messaging.operation.type", "process"),
		attribute.String("messaging.destination.name", "store"),
		otel.KeyBus.String("shop"),
	})
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider, Bus: "shop"})}, func(t *testing.T, b *bus.Bus) {
		parse := bustest.Stage(t, b, "parse", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "store", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		require.NoError(t, parse.TryPublish(&bus.Envelope{Slip: bus.Via("store", "parse", "store")}))
		bustest.Drain(t, b)
		require.Equal(t, []string{"store", "store"}, names(kept.GetSpans()))
	})
}

// The conventions require error.type if and only if the operation has failed.
func TestFailedSpanHasAnErrorType(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, text string, _ *bus.Envelope) error {
			if _, err := strconv.Atoi(text); err != nil {
				return fmt.Errorf("amount: %w", err)
			}
			return nil
		}))
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "one"}))
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "1"}))
		bustest.Drain(t, b)
		spans := kept.GetSpans()
		require.Equal(t, "*strconv.NumError", attributeOf(t, spans[0].Attributes, "error.type").AsString())
		completed := attribute.NewSet(spans[1].Attributes...)
		require.False(t, completed.HasValue("error.type"))
	})
}

// One who groups failures by error.type wants to tell these apart, and has no use for the bus's private types.
func TestErrorTypeTellsTheOutcomesApart(t *testing.T) {
	for want, first := range map[string]bus.Handler{
		"retry_after": func(context.Context, *bus.Envelope) error { return bus.RetryAfter(time.Second) },
		"dead_letter": func(context.Context, *bus.Envelope) error { return fmt.Errorf("order: %w", bus.DeadLetter("unknown")) },
		"discard":     func(context.Context, *bus.Envelope) error { return bus.Discard("stale") },
		"nack":        bus.Bool(func(context.Context, *bus.Envelope) bool { return false }),
		"wrong_type":  bus.Typed(func(context.Context, int, *bus.Envelope) error { return nil }),
		"panic":       func(context.Context, *bus.Envelope) error { panic("boom") },
	} {
		provider, kept := traced(sdk.AlwaysSample())
		bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
			h := first
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
				defer func() { h = acknowledge }()
				return h(ctx, e)
			})
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "text"}))
			bustest.Drain(t, b)
			require.Equal(t, want, attributeOf(t, kept.GetSpans()[0].Attributes, "error.type").AsString())
		})
	}
}

func TestErrorTypeOfALeaseThatRunsOut(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		s, err := b.Stage("s", bus.StageConfig{Pull: true, Lease: time.Second})
		require.NoError(t, err)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		_, err = s.Receive(t.Context())
		require.NoError(t, err)
		bustest.Drain(t, b)
		require.Equal(t, "lease_expired", attributeOf(t, kept.GetSpans()[0].Attributes, "error.type").AsString())
	})
}

func TestErrorTypeOfALeaseThatIsTakenAway(t *testing.T) {
	for want, take := range map[string]func(*bus.Bus, *bus.Stage, uint64){
		"canceled": func(_ *bus.Bus, s *bus.Stage, id uint64) { s.Cancel(id) },
		"closed":   func(b *bus.Bus, _ *bus.Stage, _ uint64) { _ = b.Close() },
	} {
		t.Run(want, func(t *testing.T) {
			provider, kept := traced(sdk.AlwaysSample())
			bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				l, err := s.Receive(t.Context())
				require.NoError(t, err)
				take(b, s, l.Envelope().ID())
				synctest.Wait()
				require.Equal(t, want, attributeOf(t, kept.GetSpans()[0].Attributes, "error.type").AsString())
			})
		})
	}
}
