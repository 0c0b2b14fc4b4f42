package otel_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"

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
