// Package shedgrpc puts a shedder.Shedder in front of the handlers of a gRPC
// server. It is a module of its own, so that nobody else links gRPC.
//
//	s, err := shedder.New(shedder.Config{Concurrency: 32})
//	...
//	i, err := shedgrpc.New(shedgrpc.Config{Shedder: s})
//	...
//	grpc.NewServer(grpc.ChainUnaryInterceptor(i.Unary), grpc.ChainStreamInterceptor(i.Stream))
//
// Concurrency is how many calls are served at once. A call that is let in waits
// for one of these places, within its deadline. Refused calls are answered at
// once:
//
//	| what happened                          | code               | with                           |
//	|----------------------------------------|--------------------|--------------------------------|
//	| shed, above a rate limit               | RESOURCE_EXHAUSTED | RetryInfo, ErrorInfo, pushback |
//	| pushed out by a higher class           | RESOURCE_EXHAUSTED | ErrorInfo                      |
//	| its deadline cannot be met             | RESOURCE_EXHAUSTED | ErrorInfo                      |
//	| its deadline passed while it waited    | DEADLINE_EXCEEDED  | ErrorInfo                      |
//	| the client went away while it waited   | CANCELED           | ErrorInfo                      |
//
// ErrorInfo has the domain [Domain], the reason in the words of package reason,
// in capitals, and the metadata rule, limit and value. RetryInfo, and the
// trailer grpc-retry-pushback-ms that clients with a retry policy obey, say when
// another try may do better; where that is not known they are left out.
// At a deadline the client's own timer is often first: it gets no ErrorInfo, and the
// server's log has CANCELED.
//
// A pushback takes the place of the backoff in a client's retry policy. So that a client does not
// spend all its tries within one short spike, it is sent only if RetryInfo is 100 ms or more. It is then
// doubled for each earlier try of the call, to at most 16 times, and lengthened at random by up to as much again.
// Together these add at most half of the time that RetryInfo leaves until the call's deadline. If it leaves none,
// the pushback is -1, so that the client reports the refusal at once instead of waiting for its deadline.
// That is the deadline of the call's context, so put these interceptors before any that shortens it. Behind
// a proxy that does, a client gives up although it has time left; it still gets the RetryInfo.
//
// All methods share the places. An overload of a slow method takes them all, and fast methods with
// short deadlines are then refused; a higher class helps only in part. Give such methods a Shedder
// each, with one Interceptors per Shedder whose [Config.Skip] passes over the other methods.
//
// A place is given back, and nothing is learnt from the call, when the handler
// panics; the panic goes on. If an interceptor behind these recovers, its error counts
// as the handler's. A client that goes away counts as
// [shedder.Promise.Done] says of context.Canceled, and a call that outlasts its
// deadline as failed, whatever its handler returns.
//
// A stream takes a place until its handler returns: leave long-lived ones, as of health checks and
// reflection, to [Config.Skip]. It has the place before its first message is read, even if only the
// server streams. So a client that opens Concurrency streams and sends nothing holds up all other calls:
// where clients are not trusted, give streams a Shedder of their own. A client that streams
// gets io.EOF from Send when it was refused, and the refusal from Recv or CloseAndRecv.
//
// The whole life of a stream is learnt as one service time. After long streams have ended, calls with
// short deadlines may therefore be refused for some seconds, even while most places are free.
//
// Calls beyond grpc.MaxConcurrentStreams wait in the client, where no shedder sees them, and use up
// their deadlines there. Keep that limit well above Concurrency.
//
// Let no call pass the same Shedder twice, as by a gateway in front or a handler that calls its own
// server. It takes two places, and when all are held by calls that wait for their second, none goes on.
package shedgrpc

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sedabus/seda/shedder"
)

// maxClasses is that of a shedder.Request.
const maxClasses = 8

// Config configures Interceptors. Shedder is required; every other zero field
// means its documented default. The functions are called for each call, by the
// goroutine that serves it, before it is let in, with the call's context and
// full method, as in "/package.Service/Method": they must be quick.
type Config struct {
	// Shedder decides. Its Concurrency must be set. It may serve several
	// Interceptors, which then share its places, but no stage of a bus.
	Shedder *shedder.Shedder
	// NoWait lets calls in without holding them back until one of Concurrency
	// places is free: for handlers that wait themselves. Classes push nothing
	// out then. It does not protect handlers that only compute; see
	// [shedder.Shedder.Allow].
	NoWait bool
	// Skip says which calls are served without asking, such as those for
	// health, and streams that live long. Default none.
	Skip func(ctx context.Context, method string) bool
	// Class returns the priority class, 0 the highest; what lies outside 0 to
	// Classes-1 counts as the nearest. Default 0.
	Class func(ctx context.Context, method string) int
	// Classes is the number of classes, 0 or 1 to 8. With Class at least 1.
	Classes int
	// Sender and Key return whose call it is and what it is about, for policies
	// that are fair to, or limit, each of them. Default none. Do not trust what
	// the client can choose freely.
	Sender func(ctx context.Context, method string) string
	Key    func(ctx context.Context, method string) string
	// Failed says whether the error of a handler counts as failed work; it is
	// not asked about nil. Default: the codes UNKNOWN, DEADLINE_EXCEEDED,
	// INTERNAL, UNAVAILABLE and DATA_LOSS do.
	Failed func(err error) bool
	// OnError is told when the shedder cannot decide, which is no refusal: its
	// Concurrency was set to 0 or it was attached to a stage. The call is served
	// without it. Default: nobody is told.
	OnError func(ctx context.Context, method string, err error)
}

func (c *Config) validate() error {
	var errs []error
	fault := func(bad bool, format string, v ...any) {
		if bad {
			errs = append(errs, fmt.Errorf("shedgrpc: "+format, v...))
		}
	}
	fault(c.Shedder == nil, "Shedder is nil: it must be set")
	attached := c.Shedder != nil && c.Shedder.Attached()
	fault(attached, "Shedder serves a stage of a bus: make another one with shedder.New")
	fault(c.Shedder != nil && !attached && c.Shedder.Config().Concurrency == 0,
		"Shedder has a Concurrency of 0: set it to the number of calls to be served at once")
	fault(c.Classes < 0 || c.Classes > maxClasses, "Classes %d: must be from 0 to %d", c.Classes, maxClasses)
	fault(c.Class != nil && c.Classes == 0, "Classes 0: must be 1 or more where Class is set")
	return errors.Join(errs...)
}

// Interceptors are a pair of interceptors of a gRPC server: Unary and Stream.
// They are immutable and safe for concurrent use.
type Interceptors struct {
	cfg   Config
	cache refusalCache
}

// New returns Interceptors. All faults of the Config are returned at once.
func New(c Config) (*Interceptors, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	if c.Failed == nil {
		c.Failed = failed
	}
	return &Interceptors{cfg: c}, nil
}

// failed is the default of Config.Failed.
func failed(err error) bool {
	st, ok := status.FromError(err)
	if !ok { // as the server does before it answers
		st = status.FromContextError(err)
	}
	switch st.Code() {
	case codes.Unknown, codes.DeadlineExceeded, codes.Internal, codes.Unavailable, codes.DataLoss:
		return true
	default:
		return false
	}
}

var (
	_ grpc.UnaryServerInterceptor  = (*Interceptors)(nil).Unary
	_ grpc.StreamServerInterceptor = (*Interceptors)(nil).Stream
)

// Unary is a grpc.UnaryServerInterceptor.
func (i *Interceptors) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	var answer any
	err := i.serve(ctx, info.FullMethod, nil, func() (err error) {
		answer, err = handler(ctx, req)
		return err
	})
	return answer, err
}

// Stream is a grpc.StreamServerInterceptor.
func (i *Interceptors) Stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	w := &watched{ServerStream: stream}
	return i.serve(stream.Context(), info.FullMethod, w, func() error { return handler(srv, w) })
}

// watched is a stream that knows whether a message was too large or could not be coded.
// gRPC cancels its context then, as if the client had gone. Of a connection that has broken
// it tells who sends before it cancels.
type watched struct {
	grpc.ServerStream

	faulty, cut atomic.Bool
}

// SendMsg implements grpc.ServerStream.
func (w *watched) SendMsg(m any) error { return w.note(w.ServerStream.SendMsg(m)) }

// RecvMsg implements grpc.ServerStream.
func (w *watched) RecvMsg(m any) error { return w.note(w.ServerStream.RecvMsg(m)) }

func (w *watched) note(err error) error {
	if c := status.Code(err); c == codes.Internal || c == codes.ResourceExhausted {
		w.faulty.Store(true)
	} else if c == codes.Unavailable {
		w.cut.Store(true)
	}
	return err
}

// hungUp says whether the client of the call with that context has gone. w may be nil.
func (w *watched) hungUp(ctx context.Context) bool {
	canceled := errors.Is(ctx.Err(), context.Canceled)
	if w == nil {
		return canceled
	}
	return (canceled || w.cut.Load()) && !w.faulty.Load()
}

// serve calls the handler, if the call is let in, and settles by what becomes of
// it. A unary call has no stream.
func (i *Interceptors) serve(ctx context.Context, method string, stream *watched, handle func() error) error {
	if i.cfg.Skip != nil && i.cfg.Skip(ctx, method) {
		return handle()
	}
	p, err := i.ask(ctx, method)
	if err != nil {
		if refused, ok := errors.AsType[*shedder.RefusedError](err); ok {
			return i.cache.refuse(ctx, refused)
		}
		if i.cfg.OnError != nil {
			i.cfg.OnError(ctx, method, err)
		}
		return handle()
	}
	settled := false
	defer func() {
		if !settled { // a panic, or runtime.Goexit, in the handler or in Failed: it goes on
			p.Drop()
		}
	}()
	err = handle()
	switch {
	case stream.hungUp(ctx):
		p.Done(context.Canceled)
	case errors.Is(ctx.Err(), context.DeadlineExceeded), // as if the client's timer had been first
		err != nil && i.cfg.Failed(err):
		p.Fail()
	default:
		p.Pass()
	}
	settled = true
	return err
}

// ask describes the call to the shedder.
func (i *Interceptors) ask(ctx context.Context, method string) (shedder.Promise, error) {
	c := &i.cfg
	q := shedder.Request{Classes: c.Classes}
	if c.Class != nil {
		q.Class = min(max(0, c.Class(ctx, method)), c.Classes-1)
	}
	if c.Sender != nil {
		q.Sender = c.Sender(ctx, method)
	}
	if c.Key != nil {
		q.Key = c.Key(ctx, method)
	}
	if !c.NoWait || ctx.Err() != nil { // that is refused at once, and for what has ended it
		return c.Shedder.Acquire(ctx, q)
	}
	if t, ok := ctx.Deadline(); ok {
		left := time.Until(t) //nolint:forbidigo // a module of its own has no internal/clock
		q.Deadline = c.Shedder.Now() + min(max(1, left), maxTimeout)
	}
	return c.Shedder.AllowRequest(q)
}

// maxTimeout is beyond what anybody waits, and can be added to a clock.
const maxTimeout = 365 * 24 * time.Hour
