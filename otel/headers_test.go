package otel_test

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/baggage"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/otel"
	"github.com/sedabus/seda/retry"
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

func withBaggage(ctx context.Context, t *testing.T, text string) context.Context {
	t.Helper()
	bag, err := baggage.Parse(text)
	require.NoError(t, err)
	return baggage.ContextWithBaggage(ctx, bag)
}

// What the next stage gets must not depend on whether the trace is sampled.
func TestBaggageGoesOnAsTheHeadersHaveIt(t *testing.T) {
	set := func(e *bus.Envelope) { e.SetHeader("baggage", "tenant=acme") }
	remove := func(e *bus.Envelope) {
		e.Headers = slices.DeleteFunc(slices.Clone(e.Headers), func(h bus.Header) bool { return h.Name == "baggage" })
	}
	for name, c := range map[string]struct {
		publisher, consumer string // their baggage
		change              func(*bus.Envelope)
		want                string
	}{
		"kept":            {"user=ann", "", func(*bus.Envelope) {}, "user=ann"},
		"set":             {"user=ann", "", set, "tenant=acme"},
		"removed":         {"user=ann", "", remove, ""},
		"all replaced":    {"user=ann", "", func(e *bus.Envelope) { e.Headers = nil; set(e) }, "tenant=acme"},
		"of the consumer": {"", "worker=7", func(*bus.Envelope) {}, ""},
	} {
		for _, sampler := range []sdk.Sampler{sdk.AlwaysSample(), sdk.NeverSample()} {
			t.Run(name+"/"+sampler.Description(), func(t *testing.T) {
				provider, _ := traced(sampler)
				bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
					var got []string
					pull := bustest.Stage(t, b, "pull", bus.StageConfig{Pull: true}, nil)
					bustest.Stage(t, b, "store", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
						got = append(got, baggage.FromContext(ctx).String())
						return nil
					})
					bustest.Start(t, b)
					ctx, caller := provider.Tracer("test").Start(withBaggage(t.Context(), t, c.publisher), "caller")
					defer caller.End()
					require.NoError(t, pull.Publish(ctx, &bus.Envelope{Slip: bus.Via("store")}))
					l, err := pull.Receive(withBaggage(t.Context(), t, c.consumer))
					require.NoError(t, err)
					c.change(l.Envelope())
					require.NoError(t, l.Ack())
					bustest.Drain(t, b)
					require.Equal(t, []string{c.want}, got)
				})
			})
		}
	}
}

// A first stage that strips what came from outside must be rid of the baggage, also where the trace has to be written.
func TestRemovedBaggageDoesNotComeBackWithTheTrace(t *testing.T) {
	bag := bus.Header{Name: "baggage", Value: "role=admin"}
	parent := bus.Header{Name: "traceparent", Value: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}
	for name, c := range map[string]struct {
		headers        []bus.Header
		consumer, want string // baggage
		err            error
	}{
		"a hop that begins the trace":     {[]bus.Header{bag}, "", "", nil},
		"a retry that begins the trace":   {[]bus.Header{bag}, "", "", errFails},
		"a hop that restores the trace":   {[]bus.Header{bag, parent}, "", "", nil},
		"a retry that restores the trace": {[]bus.Header{bag, parent}, "", "", errFails},
		"nor that of the consumer":        {[]bus.Header{parent}, "worker=7", "", nil},
		"unless its trace is joined":      {nil, "worker=7", "worker=7", nil},
	} {
		for _, sampler := range []sdk.Sampler{sdk.AlwaysSample(), sdk.NeverSample()} {
			t.Run(name+"/"+sampler.Description(), func(t *testing.T) {
				provider, _ := traced(sampler)
				bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Retry: retry.Policy{MaxAttempts: 2}}, nil)
					bustest.Start(t, b)
					require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("s"), Headers: c.headers}))
					first, err := s.Receive(withBaggage(t.Context(), t, c.consumer))
					require.NoError(t, err)
					first.Envelope().Headers = nil
					if c.err == nil {
						require.NoError(t, first.Ack())
					} else {
						require.NoError(t, first.Nack(c.err))
					}
					next, err := s.Receive(t.Context())
					require.NoError(t, err)
					require.NoError(t, next.DeadLetter("enough"))
					require.Equal(t, c.want, baggage.FromContext(next.Context()).String())
					require.Equal(t, trace.SpanContextFromContext(first.Context()).TraceID(), trace.SpanContextFromContext(next.Context()).TraceID())
				})
			})
		}
	}
}
