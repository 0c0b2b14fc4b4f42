package otel_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/otel"
)

// A tracestate means nothing without a valid traceparent, and must not get the one of a new trace.
func TestNewTraceLeavesAStrayTraceStateBehind(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		parse := bustest.Stage(t, b, "parse", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "store", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		require.NoError(t, parse.TryPublish(&bus.Envelope{Slip: bus.Via("store"), Headers: []bus.Header{
			{Name: "tracestate", Value: "ot=th:8"},
			{Name: "traceparent", Value: "00-broken"},
		}}))
		bustest.Drain(t, b)
		spans := kept.GetSpans()
		require.Equal(t, []string{"parse", "store"}, names(spans))
		require.Equal(t, spans[0].SpanContext.SpanID(), spans[1].Parent.SpanID())
		require.Empty(t, spans[1].SpanContext.TraceState().String())
	})
}
