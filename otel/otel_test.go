package otel_test

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/otel"
	"github.com/sedabus/seda/retry"
)

var errFails = errors.New("fails")

// traced is a provider that keeps its spans.
func traced(sampler sdk.Sampler) (*sdk.TracerProvider, *tracetest.InMemoryExporter) {
	kept := tracetest.NewInMemoryExporter()
	return sdk.NewTracerProvider(sdk.WithSyncer(kept), sdk.WithSampler(sampler)), kept
}

func attributeOf(t *testing.T, all []attribute.KeyValue, key attribute.Key) attribute.Value {
	t.Helper()
	for _, a := range all {
		if a.Key == key {
			return a.Value
		}
	}
	t.Fatalf("no attribute %s in %v", key, all)
	return attribute.Value{}
}

func acknowledge(context.Context, *bus.Envelope) error { return nil }

func TestTraceGoesOnThroughHopsRetriesAndRedrives(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	c := bus.Config{Tracer: otel.New(otel.Options{Provider: provider, Bus: "shop"})}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		broken := true
		parse := bustest.Stage(t, b, "parse", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "store", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}, func(context.Context, *bus.Envelope) error {
			if broken {
				return errFails
			}
			return nil
		})
		parse.Suspend(bus.Hold{})
		bustest.Start(t, b)
		ctx, caller := provider.Tracer("test").Start(t.Context(), "caller")
		require.NoError(t, parse.Publish(ctx, &bus.Envelope{Slip: bus.Via("store")}))
		time.Sleep(3 * time.Second)
		parse.Resume("")
		synctest.Wait()
		broken = false
		require.Equal(t, 1, b.Letters().Stats().Count)
		_, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
		require.NoError(t, err)
		synctest.Wait()
		caller.End()

		spans := kept.GetSpans()
		require.Len(t, spans, 5)
		first := spans[0]
		require.Equal(t, []string{"parse", "store", "store", "store", "caller"}, names(spans))
		require.Equal(t, caller.SpanContext().SpanID(), first.Parent.SpanID(), "the publisher's child")
		require.InDelta(t, 3, attributeOf(t, first.Events[0].Attributes, otel.KeyWaited).AsFloat64(), .01)
		require.Equal(t, "shop", attributeOf(t, first.Attributes, otel.KeyBus).AsString())
		for i, s := range spans[1:4] {
			require.Equal(t, first.SpanContext.SpanID(), s.Parent.SpanID(), "a hop's child; retries and redrives are siblings")
			require.Equal(t, caller.SpanContext().TraceID(), s.SpanContext.TraceID())
			require.Equal(t, i < 2, s.Status.Code == codes.Error)
		}
		require.EqualValues(t, 2, attributeOf(t, spans[2].Attributes, otel.KeyAttempt).AsInt64())
	})
}

// A retry has waited since the envelope entered the stage, a redrive since it
// came back.
func TestWaitOfARetryCountsFromEntry(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(time.Second)
			if e.Attempt() == 1 {
				return bus.RetryAfter(5 * time.Second)
			}
			return bus.DeadLetter("no")
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Minute)
		_, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
		require.NoError(t, err)
		time.Sleep(time.Minute)
		var waited []float64
		for _, s := range kept.GetSpans() {
			waited = append(waited, attributeOf(t, s.Events[0].Attributes, otel.KeyWaited).AsFloat64())
		}
		require.InDeltaSlice(t, []float64{0, 6, 0, 6}, waited, .01)
	})
}

func names(spans tracetest.SpanStubs) (out []string) {
	for _, s := range spans {
		out = append(out, s.Name)
	}
	return out
}

// Without a publisher's trace the first call begins one, and all that follows
// from it belongs to it: also what its handler publishes.
func TestTraceBeginsAtTheFirstCall(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		mail := bustest.Stage(t, b, "mail", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { panic("boom") })
		parse := bustest.Stage(t, b, "parse", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}, func(ctx context.Context, e *bus.Envelope) error {
			if e.Attempt() == 1 {
				return errFails
			}
			return mail.Publish(ctx, &bus.Envelope{})
		})
		bustest.Start(t, b)
		require.NoError(t, parse.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		spans := kept.GetSpans()
		require.Len(t, spans, 3)
		for _, s := range spans[1:] {
			require.Equal(t, spans[0].SpanContext.TraceID(), s.SpanContext.TraceID(), s.Name)
			require.Equal(t, s.Name == "parse", s.Parent.SpanID() == spans[0].SpanContext.SpanID(), "a root has no sibling: the retry is its child")
		}
		for _, s := range spans {
			require.Equal(t, s.Name == "mail" || s.SpanContext.SpanID() == spans[0].SpanContext.SpanID(), s.Status.Code == codes.Error, "a panic is an error")
		}
	})
}

// Whether a trace is kept is decided once: no trace begins in its middle.
func TestWhatIsNotSampledStaysSo(t *testing.T) {
	turn := 0
	provider, kept := traced(sdk.ParentBased(samplerFunc(func() bool { turn++; return turn > 1 })))
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		parse := bustest.Stage(t, b, "parse", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "store", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 3}}, func(_ context.Context, e *bus.Envelope) error {
			if e.Attempt() < 3 {
				return errFails
			}
			return nil
		})
		bustest.Start(t, b)
		require.NoError(t, parse.TryPublish(&bus.Envelope{Slip: bus.Via("store")}))
		synctest.Wait()
		require.Equal(t, 1, turn, "asked once for the trace")
		require.Empty(t, kept.GetSpans())
	})
}

type samplerFunc func() bool

func (f samplerFunc) ShouldSample(sdk.SamplingParameters) sdk.SamplingResult {
	if f() {
		return sdk.SamplingResult{Decision: sdk.RecordAndSample}
	}
	return sdk.SamplingResult{Decision: sdk.Drop}
}

func (samplerFunc) Description() string { return "by turns" }

// A lease is a span from the receive to the settlement, between the stage before and
// the one after.
func TestSpanOfALease(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, acknowledge)
		pull := bustest.Stage(t, b, "pull", bus.StageConfig{Pull: true, Lease: time.Minute, Retry: retry.Policy{MaxAttempts: 2}}, nil)
		bustest.Stage(t, b, "last", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("pull", "last")}))
		_, err := pull.Receive(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Minute) // the lease lapses
		l, err := pull.Receive(t.Context())
		require.NoError(t, err)
		_, child := provider.Tracer("test").Start(l.Context(), "work")
		child.End()
		time.Sleep(time.Second)
		require.NoError(t, l.Ack())
		synctest.Wait()

		spans := kept.GetSpans()
		require.Equal(t, []string{"first", "pull", "work", "pull", "last"}, names(spans))
		lapsed, work, acked, last := spans[1], spans[2], spans[3], spans[4]
		require.Equal(t, codes.Error, lapsed.Status.Code)
		require.Equal(t, spans[0].SpanContext.SpanID(), lapsed.Parent.SpanID())
		require.Equal(t, spans[0].SpanContext.SpanID(), acked.Parent.SpanID(), "a sibling")
		require.Equal(t, time.Second, acked.EndTime.Sub(acked.StartTime))
		require.Equal(t, codes.Unset, acked.Status.Code)
		require.Equal(t, acked.SpanContext.SpanID(), work.Parent.SpanID())
		require.Equal(t, acked.SpanContext.SpanID(), last.Parent.SpanID())
	})
}

// A nil pointer as an error is a common slip. Its text cannot be had, and the bus goes on without.
func TestSpanEndsAlthoughTheErrorHasNoText(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return (*strconv.NumError)(nil) })
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		spans := kept.GetSpans()
		require.Len(t, spans, 1)
		require.Equal(t, codes.Error, spans[0].Status.Code)
	})
}

// OTLP cannot code text that is not UTF-8, and loses all spans that are exported with it.
func TestTextsOfASpanAreUTF8(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	tr := otel.New(otel.Options{Provider: provider, Bus: "shop\xff"})
	bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
		var links []trace.Link
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			links = tr.Links(e)
			return errors.New("no order " + e.TextID())
		})
		bustest.Start(t, b)
		ctx, caller := provider.Tracer("test").Start(t.Context(), "caller")
		defer caller.End()
		require.NoError(t, s.Publish(ctx, &bus.Envelope{Meta: &bus.Meta{ID: "é\xff"}}))
		synctest.Wait()
		span := kept.GetSpans()[0]
		require.Equal(t, "é\ufffd", attributeOf(t, span.Attributes, "messaging.message.id").AsString())
		require.Equal(t, "é\ufffd", attributeOf(t, links[0].Attributes, "messaging.message.id").AsString())
		require.Equal(t, "shop\ufffd", attributeOf(t, span.Attributes, otel.KeyBus).AsString())
		require.Equal(t, sdk.Status{Code: codes.Error, Description: "no order é\ufffd"}, span.Status)
		require.Len(t, span.Events, 2)
		event := span.Events[1]
		require.Equal(t, "exception", event.Name)
		require.Equal(t, "no order é\ufffd", attributeOf(t, event.Attributes, "exception.message").AsString())
		require.Equal(t, "*errors.errorString", attributeOf(t, event.Attributes, "exception.type").AsString())
	})
}

// A pull consumer that works on a batch links its span to the trace of each.
func TestLinksOfABatch(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	tr := otel.New(otel.Options{Provider: provider})
	bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
		s, err := b.Stage("store", bus.StageConfig{Pull: true})
		require.NoError(t, err)
		bustest.Start(t, b)
		var from []trace.TraceID
		for range 3 {
			ctx, span := provider.Tracer("test").Start(t.Context(), "caller")
			require.NoError(t, s.Publish(ctx, &bus.Envelope{}))
			from = append(from, span.SpanContext().TraceID())
			span.End()
		}
		require.NoError(t, s.TryPublish(&bus.Envelope{}), "without a trace")
		leases := make([]*bus.Lease, 4)
		n, err := s.ReceiveBatch(t.Context(), leases)
		require.NoError(t, err)
		require.Equal(t, 4, n)
		es := make([]*bus.Envelope, n)
		for i, l := range leases {
			es[i] = l.Envelope()
		}
		_, span := provider.Tracer("test").Start(t.Context(), "batch", trace.WithLinks(tr.Links(es...)...))
		span.End()
		links := kept.GetSpans()[3].Links // after the three callers
		for _, l := range leases {
			require.NoError(t, l.Ack())
		}
		require.Len(t, links, 3)
		for i, l := range links {
			require.Equal(t, from[i], l.SpanContext.TraceID())
		}
	})
}

// What has no trace joins that of the first consumer who gets it, and stays in it, kept or not.
func TestTraceOfAConsumerGoesOn(t *testing.T) {
	for _, sampled := range []bool{true, false} {
		turn := 0
		provider, kept := traced(sdk.ParentBased(samplerFunc(func() bool { turn++; return sampled || turn > 1 })))
		bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
			pull := bustest.Stage(t, b, "pull", bus.StageConfig{Pull: true, Retry: retry.Policy{MaxAttempts: 2}}, nil)
			bustest.Stage(t, b, "last", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			require.NoError(t, pull.TryPublish(&bus.Envelope{Slip: bus.Via("last")}))
			ctx, poll := provider.Tracer("test").Start(t.Context(), "poll")
			defer poll.End()
			l, err := pull.Receive(ctx)
			require.NoError(t, err)
			if sampled {
				require.NoError(t, l.Nack(errFails))
				l, err = pull.Receive(t.Context())
				require.NoError(t, err)
			}
			require.NoError(t, l.Ack())
			synctest.Wait()
			require.Equal(t, 1, turn, "no other trace begins")
			if spans := kept.GetSpans(); sampled {
				require.Equal(t, []string{"pull", "pull", "last"}, names(spans))
				require.Equal(t, poll.SpanContext().SpanID(), spans[1].Parent.SpanID(), "a sibling")
			}
		})
	}
}

// BenchmarkPublish is a publish and its handling: without a tracer, with one
// whose trace is not sampled, and with one whose trace is.
func BenchmarkPublish(b *testing.B) {
	none := func(sampler sdk.Sampler) bus.Tracer {
		return otel.New(otel.Options{Provider: sdk.NewTracerProvider(sdk.WithSampler(sampler))})
	}
	for _, v := range []struct {
		name   string
		tracer bus.Tracer
	}{{"none", nil}, {"not sampled", none(sdk.NeverSample())}, {"sampled", none(sdk.AlwaysSample())}} {
		b.Run(v.name, func(b *testing.B) {
			all, err := bus.New(bus.Config{Tracer: v.tracer})
			require.NoError(b, err)
			s, err := all.Stage("s", bus.StageConfig{})
			require.NoError(b, err)
			require.NoError(b, s.Handle(acknowledge))
			require.NoError(b, all.Start())
			b.ReportAllocs()
			for b.Loop() {
				if err := s.Publish(b.Context(), &bus.Envelope{}); err != nil {
					b.Fatal(err)
				}
			}
			report, err := all.Shutdown(b.Context())
			require.NoError(b, err)
			require.NoError(b, report.Stats.Check())
		})
	}
}

// A handler may replace the headers, for example with those for the next stage.
func TestTraceGoesOnAlthoughAHandlerReplacesTheHeaders(t *testing.T) {
	for name, sampler := range map[string]sdk.Sampler{"sampled": sdk.AlwaysSample(), "not sampled": sdk.NeverSample()} {
		t.Run(name, func(t *testing.T) {
			provider, _ := traced(sampler)
			bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
				var traces []trace.TraceID
				replace := func(ctx context.Context, e *bus.Envelope) error {
					traces = append(traces, trace.SpanContextFromContext(ctx).TraceID())
					e.Headers = []bus.Header{{Name: "format", Value: "json"}}
					if e.Attempt() == 1 {
						return errFails
					}
					return nil
				}
				twice := bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2}}
				parse := bustest.Stage(t, b, "parse", twice, replace)
				bustest.Stage(t, b, "store", twice, replace)
				bustest.Start(t, b)
				ctx, caller := provider.Tracer("test").Start(t.Context(), "caller")
				defer caller.End()
				require.NoError(t, parse.Publish(ctx, &bus.Envelope{Slip: bus.Via("store")}))
				bustest.Drain(t, b)
				id := caller.SpanContext().TraceID()
				require.Equal(t, []trace.TraceID{id, id, id, id}, traces)
			})
		})
	}
}

// A Clone has the headers of the trace that it was made in.
func TestCloneInAnotherTraceLeavesTheTraceStateBehind(t *testing.T) {
	provider, kept := traced(sdk.AlwaysSample())
	bustest.Run(t, bus.Config{Tracer: otel.New(otel.Options{Provider: provider})}, func(t *testing.T, b *bus.Bus) {
		audit := bustest.Stage(t, b, "audit", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "store", bus.StageConfig{}, acknowledge)
		parse := bustest.Stage(t, b, "parse", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
			ctx, own := provider.Tracer("test").Start(ctx, "own", trace.WithNewRoot())
			defer own.End()
			clone := e.Clone()
			clone.Slip = bus.Slip{}
			return audit.Publish(ctx, &clone)
		})
		bustest.Start(t, b)
		require.NoError(t, parse.TryPublish(&bus.Envelope{Slip: bus.Via("store"), Headers: []bus.Header{
			{Name: "tracestate", Value: "ot=th:8"},
			{Name: "traceparent", Value: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"},
		}}))
		bustest.Drain(t, b)
		states := map[string]string{}
		for _, s := range kept.GetSpans() {
			states[s.Name] = s.SpanContext.TraceState().String()
		}
		require.Equal(t, map[string]string{"parse": "ot=th:8", "store": "ot=th:8", "own": "", "audit": ""}, states)
	})
}

// multiB3 does what the B3 propagator of OpenTelemetry does if it is set to write several headers:
// it prefers the single header when it reads, and writes the debug flag only if that is set.
type multiB3 struct{}

func (multiB3) Fields() []string {
	return []string{"x-b3-traceid", "x-b3-spanid", "x-b3-sampled", "x-b3-flags"}
}

func (multiB3) Inject(ctx context.Context, c propagation.TextMapCarrier) {
	sc := trace.SpanContextFromContext(ctx)
	c.Set("x-b3-traceid", sc.TraceID().String())
	c.Set("x-b3-spanid", sc.SpanID().String())
	c.Set("x-b3-sampled", strconv.Itoa(int(sc.TraceFlags()&trace.FlagsSampled)))
}

func (multiB3) Extract(ctx context.Context, c propagation.TextMapCarrier) context.Context {
	parts := strings.Split(c.Get("b3"), "-")
	if len(parts) != 3 {
		parts = []string{c.Get("x-b3-traceid"), c.Get("x-b3-spanid"), cmp.Or(c.Get("x-b3-flags"), c.Get("x-b3-sampled"))}
	}
	var sc trace.SpanContextConfig
	sc.TraceID, _ = trace.TraceIDFromHex(parts[0])
	sc.SpanID, _ = trace.SpanIDFromHex(parts[1])
	sc.TraceFlags = sc.TraceFlags.WithSampled(parts[2] == "1")
	return trace.ContextWithRemoteSpanContext(ctx, trace.NewSpanContext(sc))
}

// Headers that came with a message from a broker must not count for more than those written since.
func TestB3HeadersOfAnEarlierSpanDoNotPrevail(t *testing.T) {
	single := bus.Header{Name: "b3", Value: "0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-1"}
	for name, c := range map[string]struct {
		header  bus.Header
		sampler sdk.Sampler // of the publisher's trace; nil is none
		want    []string
	}{
		"a hop":                  {single, nil, []string{"parse of ", "store of parse"}},
		"another trace":          {single, sdk.AlwaysSample(), []string{"caller of ", "parse of caller", "store of parse"}},
		"debug of another trace": {bus.Header{Name: "x-b3-flags", Value: "1"}, sdk.NeverSample(), nil},
	} {
		t.Run(name, func(t *testing.T) {
			provider, kept := traced(sdk.ParentBased(cmp.Or(c.sampler, sdk.NeverSample())))
			tr := otel.New(otel.Options{Provider: provider, Propagator: multiB3{}})
			bustest.Run(t, bus.Config{Tracer: tr}, func(t *testing.T, b *bus.Bus) {
				parse := bustest.Stage(t, b, "parse", bus.StageConfig{}, acknowledge)
				bustest.Stage(t, b, "store", bus.StageConfig{}, acknowledge)
				bustest.Start(t, b)
				ctx := t.Context()
				if c.sampler != nil {
					var caller trace.Span
					ctx, caller = provider.Tracer("test").Start(ctx, "caller")
					caller.End()
				}
				shared := []bus.Header{c.header}
				require.NoError(t, parse.Publish(ctx, &bus.Envelope{Slip: bus.Via("store"), Headers: shared}))
				bustest.Drain(t, b)
				var got []string
				named := map[trace.SpanID]string{}
				for _, s := range kept.GetSpans() {
					named[s.SpanContext.SpanID()] = s.Name
					got = append(got, s.Name+" of "+named[s.Parent.SpanID()])
				}
				require.Equal(t, c.want, got)
				require.Equal(t, []bus.Header{c.header}, shared)
			})
		})
	}
}
