package shedgrpc_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/shedgrpc"
)

// streams are a method whose client streams, and one where both sides do.
func (s *service) streams() []grpc.StreamDesc {
	handler := func(_ any, stream grpc.ServerStream) error { return s.talk(stream) }
	return []grpc.StreamDesc{
		{StreamName: "Upload", Handler: handler, ClientStreams: true},
		{StreamName: "Chat", Handler: handler, ClientStreams: true, ServerStreams: true},
	}
}

func forStreams(t *testing.T, test func(t *testing.T, kind *grpc.StreamDesc)) {
	t.Helper()
	for _, kind := range new(service).streams() {
		t.Run(kind.StreamName, func(t *testing.T) { test(t, &kind) })
	}
}

// join answers with all that the client has sent.
func join(s grpc.ServerStream) error {
	var all strings.Builder
	for {
		var part wrapperspb.StringValue
		if err := s.RecvMsg(&part); errors.Is(err, io.EOF) {
			return s.SendMsg(wrapperspb.String(all.String()))
		} else if err != nil {
			return err
		}
		all.WriteString(part.GetValue())
	}
}

// open begins a stream and sends parts on it, for as long as it lasts.
func (b *bed) open(ctx context.Context, kind *grpc.StreamDesc, parts ...string) grpc.ClientStream {
	b.t.Helper()
	s, err := b.conn.NewStream(ctx, kind, "/test.Talk/"+kind.StreamName)
	require.NoError(b.t, err)
	for _, part := range parts {
		if err := s.SendMsg(wrapperspb.String(part)); !errors.Is(err, io.EOF) {
			require.NoError(b.t, err)
		}
	}
	return s
}

// answerTo ends the client's side.
func answerTo(s grpc.ClientStream) (string, error) {
	if err := s.CloseSend(); err != nil {
		return "", err
	}
	var answer wrapperspb.StringValue
	err := s.RecvMsg(&answer)
	return answer.GetValue(), err
}

// line opens streams one after the other, so that they wait in that order.
func (b *bed) line(ctx context.Context, kind *grpc.StreamDesc, n int) (streams []grpc.ClientStream) {
	b.t.Helper()
	before := b.outstanding()
	for i := range n {
		streams = append(streams, b.open(ctx, kind, "a", "b"))
		until(b.t, func() bool { return b.outstanding() == before+i+1 })
	}
	return streams
}

func (b *bed) hasLearnt(n, failed int) {
	b.t.Helper()
	until(b.t, func() bool { return b.outstanding() == 0 })
	gotN, gotFailed := b.policy.learnt()
	assert.Equal(b.t, []int{n, failed}, []int{gotN, gotFailed}, "calls, and failed ones")
}

func TestAClientThatStreamsIsRefused(t *testing.T) {
	forStreams(t, func(t *testing.T, kind *grpc.StreamDesc) {
		b := newBed(t, shedgrpc.Config{}, 1, &service{talk: join})
		b.policy.answer(shedder.Verdict{Action: shedder.Refuse, RetryAfter: time.Second})
		large := strings.Repeat("x", 1<<17) // more than flow control lets through unread
		s := b.open(t.Context(), kind, large, large, large)
		_, err := answerTo(s)
		require.Equal(t, codes.ResourceExhausted, status.Code(err))
		_, retry := details(t, err)
		assert.Equal(t, time.Second, retry.GetRetryDelay().AsDuration())
		requirePushback(t, s.Trailer(), 1000)
		b.hasLearnt(0, 0)
	})
}

// Without the pushback the client would wait for an hour.
func TestARefusedStreamIsTriedAgainWithItsMessages(t *testing.T) {
	const policy = `{"methodConfig":[{"name":[{}],"retryPolicy":{"maxAttempts":2,"initialBackoff":"3600s","maxBackoff":"3600s",
		"backoffMultiplier":1,"retryableStatusCodes":["RESOURCE_EXHAUSTED"]}}]}`
	forStreams(t, func(t *testing.T, kind *grpc.StreamDesc) {
		verdicts := make(chan shedder.Verdict, 1)
		verdicts <- shedder.Verdict{Action: shedder.Refuse, RetryAfter: 100 * time.Millisecond}
		close(verdicts)
		beds := make(chan *bed, 2)
		next := func(context.Context, string) bool { (<-beds).policy.answer(<-verdicts); return false }
		b := newBed(t, shedgrpc.Config{Skip: next}, 1, &service{talk: join}, grpc.WithDefaultServiceConfig(policy))
		beds <- b
		beds <- b
		answer, err := answerTo(b.open(t.Context(), kind, "a", "b"))
		require.NoError(t, err)
		assert.Equal(t, "ab", answer)
		assert.Empty(t, beds, "tries that were not made")
		b.hasLearnt(1, 0)
	})
}

func TestAStreamThatIsCanceledLeavesItsPlace(t *testing.T) {
	forStreams(t, func(t *testing.T, kind *grpc.StreamDesc) {
		b := newBed(t, shedgrpc.Config{}, 1, &service{talk: join})
		served, hangUp := context.WithCancel(t.Context())
		waiting, giveUp := context.WithCancel(t.Context())
		b.line(served, kind, 1)
		b.line(waiting, kind, 2)
		last := b.line(t.Context(), kind, 1)[0]
		giveUp()
		until(t, func() bool { return b.outstanding() == 2 })
		hangUp()
		answer, err := answerTo(last)
		require.NoError(t, err)
		assert.Equal(t, "ab", answer, "what it sent while it waited")
		b.hasLearnt(1, 0)
	})
}

func TestGracefulStopServesTheStreamsThatWait(t *testing.T) {
	forStreams(t, func(t *testing.T, kind *grpc.StreamDesc) {
		b := newBed(t, shedgrpc.Config{}, 2, &service{talk: join})
		streams := b.line(t.Context(), kind, 6)
		state := b.conn.GetState()
		go b.server.GracefulStop() // the bed waits for it
		require.True(t, b.conn.WaitForStateChange(t.Context(), state))
		for _, s := range streams {
			answer, err := answerTo(s)
			require.NoError(t, err)
			assert.Equal(t, "ab", answer)
		}
		b.hasLearnt(6, 0)
	})
}

func TestStopEndsTheStreamsThatWait(t *testing.T) {
	forStreams(t, func(t *testing.T, kind *grpc.StreamDesc) {
		b := newBed(t, shedgrpc.Config{}, 2, &service{talk: join})
		streams := b.line(t.Context(), kind, 6)
		b.server.Stop()
		for _, s := range streams {
			_, err := answerTo(s)
			assert.Equal(t, codes.Unavailable, status.Code(err))
		}
		b.hasLearnt(0, 0)
	})
}

// gRPC itself ends a stream whose message it cannot send or receive, and cancels its context. No client has left.
func TestAStreamThatBreaksOnAMessageIsNoHangUp(t *testing.T) {
	forStreams(t, func(t *testing.T, kind *grpc.StreamDesc) {
		for name, c := range map[string]struct {
			talk   func(grpc.ServerStream) error
			size   int
			code   codes.Code
			failed int
		}{
			"send":      {func(s grpc.ServerStream) error { return s.SendMsg(wrapperspb.String("\xff")) }, 1, codes.Internal, 1},
			"receive":   {func(s grpc.ServerStream) error { return s.RecvMsg(new(int)) }, 1, codes.Internal, 1},
			"too large": {join, 4 << 20, codes.ResourceExhausted, 0},
		} {
			b := newBed(t, shedgrpc.Config{}, 1, &service{talk: c.talk})
			_, err := answerTo(b.open(t.Context(), kind, strings.Repeat("x", c.size)))
			require.Equal(t, c.code, status.Code(err), name)
			b.hasLearnt(1, c.failed)
		}
	})
}

func TestAHangUpIsOneWhateverTheHandlerCallsIt(t *testing.T) {
	forStreams(t, func(t *testing.T, kind *grpc.StreamDesc) {
		b := newBed(t, shedgrpc.Config{}, 1, &service{talk: func(s grpc.ServerStream) error {
			return status.Errorf(codes.Internal, "reading: %v", join(s))
		}})
		ctx, hangUp := context.WithCancel(t.Context())
		b.line(ctx, kind, 1)
		hangUp()
		b.hasLearnt(0, 0)
	})
}

// cutOff is a stream whose connection has broken. gRPC says so to who sends a moment before it cancels the context.
type cutOff struct{ grpc.ServerStream }

func (cutOff) Context() context.Context { return context.Background() }
func (cutOff) SendMsg(any) error        { return status.Error(codes.Unavailable, "transport is closing") }

func TestABrokenConnectionIsAHangUpBeforeTheContextSaysSo(t *testing.T) {
	b := newBed(t, shedgrpc.Config{}, 1, &service{})
	i, err := shedgrpc.New(shedgrpc.Config{Shedder: b.s})
	require.NoError(t, err)
	serve := func(handler grpc.StreamHandler) {
		require.Equal(t, codes.Unavailable, status.Code(i.Stream(nil, cutOff{}, &grpc.StreamServerInfo{}, handler)))
	}
	serve(func(_ any, s grpc.ServerStream) error { return s.SendMsg(nil) })
	b.hasLearnt(0, 0)
	serve(func(any, grpc.ServerStream) error { return status.Error(codes.Unavailable, "the database") })
	b.hasLearnt(1, 1)
}

// At a deadline it is chance whether the server's timer ends the context, or the client that hangs up.
func TestACallThatOutlastsItsDeadlineFailsWhoeverIsFirst(t *testing.T) {
	for _, hangUpAt := range []time.Duration{time.Second - time.Millisecond, time.Second + time.Millisecond} {
		for _, answer := range []error{nil, status.Error(codes.Canceled, "given up")} {
			synctest.Test(t, func(t *testing.T) {
				policy := &script{}
				s, err := shedder.New(shedder.Config{Policy: policy, Concurrency: 1})
				require.NoError(t, err)
				i, err := shedgrpc.New(shedgrpc.Config{Shedder: s})
				require.NoError(t, err)
				ctx, hangUp := context.WithTimeout(t.Context(), time.Second)
				defer time.AfterFunc(hangUpAt, hangUp).Stop()
				_, err = i.Unary(ctx, nil, &grpc.UnaryServerInfo{}, func(ctx context.Context, _ any) (any, error) {
					<-ctx.Done()
					return nil, answer
				})
				require.Equal(t, answer, err)
				n, failed := policy.learnt()
				assert.Equal(t, 1, n)
				assert.Equal(t, 1, failed, "hang-up at %v, answer %v", hangUpAt, answer)
			})
		}
	}
}
