// Package otel traces a bus with OpenTelemetry. A trace that begins at the
// publisher continues through every stage, retry and redrive.
//
//	b, err := bus.New(bus.Config{Tracer: otel.New(otel.Options{})})
//
// Each delivery gets its own span, named after its stage. The handler's context
// carries that span, so whatever the handler calls or publishes with that context
// joins the trace. TryPublish has no context: call [Tracer.Publish] on the envelope
// first, or it starts a new trace. Spans are related as follows:
//
//   - The delivery in the first stage is a child of the publisher's span.
//   - A delivery after a hop is a child of the delivery in the previous stage.
//   - A retry or a redrive is a sibling of the delivery that failed, and so is the
//     delivery in a DeadLetterTo stage.
//   - A topic has no span. The deliveries to its subscribers, and the one in the
//     stage after it, are children of the span before it. If there is none, each
//     starts its own trace.
//   - If there is no trace yet, the first delivery starts one, and its retries
//     and redrives are its children.
//
// A sampler sees the attributes that all spans of a stage share: the system, the
// operation, the destination and [KeyBus]. The envelope's id and [KeyAttempt] are
// added afterwards, and only to spans that are recorded. A parent that is read from the
// headers counts as remote, so a parent-based sampler applies its rules for remote
// parents to deliveries.
//
// Each span starts with the event "waited": the time since the envelope entered
// the stage, or since it became due if it was published for later. For a retry
// this includes the earlier attempts and the delays between them. A redrive
// starts the count again.
//
// A span has the status Error if its handler panics or returns any error, including
// those of [bus.RetryAfter] and [bus.Discard]. Its attribute error.type is then the
// error's Go type, or what its method ErrorType returns, see [semconv.ErrorType]. The
// bus's own are retry_after, dead_letter, discard, nack, wrong_type, lease_expired,
// canceled (by [bus.Stage.Cancel]), closed and panic. The value and stack of a panic are
// not in the span: see [bus.Hooks].Panic.
//
// What happens outside a delivery leaves no mark in the trace: a refused publish, a
// drop from a queue, a hop that times out, or queued work that is abandoned. Record
// the error of the publish, or the [bus.Result], in your own span.
//
// Shut the bus down before the provider. A handler that is still running when
// Shutdown gives up ends its span only when it returns, which may be too late for
// the exporter.
//
// For a pull consumer, the span lasts from Receive until the lease is settled,
// and [bus.Lease.Context] carries it. To trace work on several deliveries at
// once, start another span with [Tracer.Links].
//
// The trace travels in the envelope's headers, by default in the W3C format. A
// delivery that is not sampled still costs a look at these headers. A bus
// without a tracer does none of this work. To change the baggage of later stages,
// a handler sets or removes the header "baggage". Of several headers with one name
// only the first is read or written. So if you copy those of a request or message to an
// envelope, join its values of "baggage" with commas, and those of "tracestate" too.
package otel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/sedabus/seda/bus"
)

// Attribute keys that are set in addition to OpenTelemetry's messaging conventions.
const (
	KeyAttempt = attribute.Key("seda.attempt")      // the number of the attempt at this stage, from 1
	KeyWaited  = attribute.Key("seda.wait_seconds") // the wait, on the event "waited"
	KeyBus     = attribute.Key("seda.bus")          // Options.Bus
)

// Options configures a Tracer. The zero value is valid.
type Options struct {
	// Provider creates the spans. The default is the global provider at the time of New.
	Provider trace.TracerProvider
	// Propagator writes the trace to an envelope's headers and reads it back. The
	// default is W3C trace context and baggage, not the global propagator. Baggage
	// travels only if the publisher's context also has a trace. Header names count as
	// the propagator spells them, usually in lower case. If it writes B3 as several
	// headers only, a header "b3" is removed whenever they are written.
	Propagator propagation.TextMapPropagator
	// Bus, if it is set, is added to each span as the attribute [KeyBus].
	Bus string
}

// Tracer is a [bus.Tracer]. Its methods may be called concurrently.
type Tracer struct {
	tracer     trace.Tracer
	propagator propagation.TextMapPropagator
	common     []attribute.KeyValue
	starts     sync.Map //nolint:forbidigo // startOptions by stage: written once, read for every delivery
}

var _ bus.Tracer = (*Tracer)(nil)

// New returns a tracer for [bus.Config].
func New(o Options) *Tracer {
	if o.Provider == nil {
		o.Provider = otel.GetTracerProvider()
	}
	if o.Propagator == nil {
		o.Propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	}
	t := &Tracer{tracer: o.Provider.Tracer("github.com/sedabus/seda/otel"), propagator: o.Propagator}
	t.common = []attribute.KeyValue{
		attribute.String("messaging.system", "seda"),
		attribute.String("messaging.operation.name", "process"),
		attribute.String("messaging.operation.type", "process"),
	}
	if o.Bus != "" {
		t.common = append(t.common, KeyBus.String(valid(o.Bus)))
	}
	return t
}

// Publish writes the trace of the publisher's context to e's headers. If the context
// has no trace, it leaves the headers alone, since the publisher may have set them.
// Likewise, baggage that e already has, as a Clone does, stays if the context has none.
// To be rid of it, remove the header "baggage".
func (t *Tracer) Publish(ctx context.Context, _ string, e *bus.Envelope) { t.inject(ctx, e) }

// inject writes the trace of ctx, if it has one, to e's headers.
func (t *Tracer) inject(ctx context.Context, e *bus.Envelope) {
	if !trace.SpanContextFromContext(ctx).IsValid() {
		return
	}
	// A propagator writes these only if they say something, so those of the earlier trace would pass for this one's.
	for _, name := range [...]string{"tracestate", "x-b3-flags", "x-b3-sampled"} {
		if _, ok := e.Header(name); ok && slices.Contains(t.propagator.Fields(), name) {
			removeHeader(e, name)
		}
	}
	// A B3 propagator that writes several headers still prefers the single one when it reads.
	if _, ok := e.Header("b3"); ok {
		if fields := t.propagator.Fields(); slices.Contains(fields, "x-b3-traceid") && !slices.Contains(fields, "b3") {
			removeHeader(e, "b3")
		}
	}
	t.propagator.Inject(ctx, carrier{e})
}

// removeHeader leaves the array alone, which other envelopes may share.
func removeHeader(e *bus.Envelope, name string) {
	e.Headers = slices.Clip(slices.DeleteFunc(slices.Clone(e.Headers), func(h bus.Header) bool { return h.Name == name }))
}

// Handle starts the span of a delivery; done ends it.
func (t *Tracer) Handle(ctx context.Context, stage string, e *bus.Envelope, waited time.Duration) (_ context.Context, done func(error)) {
	from := t.Context(ctx, e)
	inner, span := t.tracer.Start(from, stage, t.startOptions(stage)...)
	if span.IsRecording() {
		span.SetAttributes(attribute.String("messaging.message.id", idOf(e)), KeyAttempt.Int(e.Attempt()))
		span.AddEvent("waited", trace.WithAttributes(KeyWaited.Float64(waited.Seconds())))
	}
	parent := trace.SpanContextFromContext(from)
	brought := parent.IsValid() && !parent.Equal(trace.SpanContextFromContext(ctx)) // else it is a consumer's, or none
	headers := e.Headers
	return inner, func(err error) {
		defer span.End()                                                               // also if the error's Error method panics
		carried := brought && (slices.Equal(headers, e.Headers) || t.hasTrace(ctx, e)) // the handler may have replaced them
		switch {
		case err == nil && e.Slip.Len() == 0: // nothing follows
		case !carried && (err == nil || !parent.IsValid()):
			t.passOn(ownBaggage(inner, ctx, brought), span, e) // the next stage, or a retry, belongs to the same trace
		case !carried:
			t.passOn(ownBaggage(from, ctx, brought), trace.SpanFromContext(from), e) // whichever consumer gets the retry
		case err == nil && span.IsRecording():
			t.passOn(context.Background(), span, e) //nolint:contextcheck // the next stage goes on from here, with only what the headers have
		}
		if err != nil && span.IsRecording() {
			fail(span, err)
		}
	}
}

// passOn makes span the parent of e's next delivery. The baggage in e's headers stays, since
// the handler may have changed it; that of ctx is written only if they have none.
func (t *Tracer) passOn(ctx context.Context, span trace.Span, e *bus.Envelope) {
	t.inject(trace.ContextWithSpan(t.Context(ctx, e), span), e)
}

// ownBaggage returns read without the baggage that was read from the headers, or what a handler has removed would
// come back. That of ctx, as of a consumer, takes its place, unless the envelope has brought a trace.
func ownBaggage(read, ctx context.Context, brought bool) context.Context {
	if brought {
		return baggage.ContextWithoutBaggage(read)
	}
	return baggage.ContextWithBaggage(read, baggage.FromContext(ctx))
}

// startOptions returns what all spans of a stage start with, which is what a sampler can see.
// They are built once, since a span that is not sampled needs them too.
func (t *Tracer) startOptions(stage string) []trace.SpanStartOption {
	known, ok := t.starts.Load(stage)
	if !ok {
		all := append(slices.Clip(t.common), attribute.String("messaging.destination.name", stage))
		known = []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(all...)}
		t.starts.Store(stage, known)
	}
	options, _ := known.([]trace.SpanStartOption)
	return options
}

// hasTrace reports whether e's headers carry a trace, whether or not ctx has one.
func (t *Tracer) hasTrace(ctx context.Context, e *bus.Envelope) bool {
	ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	return trace.SpanContextFromContext(t.Context(ctx, e)).IsValid()
}

// fail notes err in span.
func fail(span trace.Span, err error) {
	text := fmt.Sprint(err) // which survives an Error method that panics
	span.SetStatus(codes.Error, valid(text))
	span.SetAttributes(semconv.ErrorTypeKey.String(errorType(err)))
	if text = err.Error(); utf8.ValidString(text) {
		span.RecordError(err)
		return
	}
	span.AddEvent("exception", trace.WithAttributes(
		attribute.String("exception.type", fmt.Sprintf("%T", err)), attribute.String("exception.message", valid(text))))
}

func errorType(err error) string {
	if errors.Is(err, bus.ErrLeaseExpired) {
		return "lease_expired"
	}
	return valid(semconv.ErrorType(err).Value.AsString())
}

// valid makes text UTF-8: OTLP cannot encode anything else, and would lose the whole batch of spans.
func valid(text string) string { return strings.ToValidUTF8(text, "\ufffd") }

// Context returns ctx with the trace that e carries. Use it where you have the
// envelope but not the context of its delivery.
func (t *Tracer) Context(ctx context.Context, e *bus.Envelope) context.Context {
	if len(e.Headers) == 0 {
		return ctx
	}
	return t.propagator.Extract(ctx, carrier{e})
}

// Links returns a link to the trace of each envelope that has one. Use them for
// the span of a consumer that processes several envelopes at once.
func (t *Tracer) Links(es ...*bus.Envelope) []trace.Link {
	links := make([]trace.Link, 0, len(es))
	for _, e := range es {
		if sc := trace.SpanContextFromContext(t.Context(context.Background(), e)); sc.IsValid() {
			links = append(links, trace.Link{SpanContext: sc, Attributes: []attribute.KeyValue{attribute.String("messaging.message.id", idOf(e))}})
		}
	}
	return links
}

func idOf(e *bus.Envelope) string {
	if id := e.TextID(); id != "" {
		return valid(id)
	}
	return strconv.FormatUint(e.ID(), 10)
}

// carrier lets a propagator use the headers of an envelope.
type carrier struct{ e *bus.Envelope }

// Get returns a header, or "".
func (c carrier) Get(key string) string {
	v, _ := c.e.Header(key)
	return v
}

// Set writes a header to an array of the envelope's own.
func (c carrier) Set(key, value string) { c.e.SetHeader(key, value) }

// Keys returns the names of all headers.
func (c carrier) Keys() []string {
	keys := make([]string, len(c.e.Headers))
	for i, h := range c.e.Headers {
		keys[i] = h.Name
	}
	return keys
}
