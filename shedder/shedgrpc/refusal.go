package shedgrpc

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// Domain is that of the ErrorInfo of refusals.
const Domain = "sedabus.github.com"

// pushbackHeader is what clients with a retry policy obey (gRFC A6).
const pushbackHeader = "grpc-retry-pushback-ms"

const (
	// leastPushback is the usual first pause of a retry policy. A pushback takes the place of the client's
	// backoff, and with shorter ones all its tries would fall into the same spike.
	leastPushback = 100 * time.Millisecond
	// attemptsHeader is how many tries a client with a retry policy has made before this one.
	attemptsHeader = "grpc-previous-rpc-attempts"
	// maxDoublings is enough for the five tries that gRPC allows by default.
	maxDoublings = 4
	// noRetry is the pushback that tells a client not to try again.
	noRetry = -1
)

// refusal is a refusal in gRPC's words. It is immutable.
type refusal struct {
	of       *shedder.RefusedError
	err      error
	pushback int64 // ms after a first try; 0 is none
}

func newRefusal(e *shedder.RefusedError) *refusal {
	r := &refusal{of: e}
	info := &errdetails.ErrorInfo{
		Reason: strings.ToUpper(e.Reason.String()), Domain: Domain,
		Metadata: map[string]string{"rule": string(e.Rule), "limit": number(e.Limit), "value": number(e.Value)},
	}
	details := []protoadapt.MessageV1{info}
	code := codes.ResourceExhausted
	switch e.Reason {
	case reason.Expired:
		code = codes.DeadlineExceeded
	case reason.Canceled:
		code = codes.Canceled
	case reason.ShedDeadline: // another try would have the same deadline
	default:
		if e.RetryAfter > 0 {
			details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(e.RetryAfter)})
		}
		if e.RetryAfter >= leastPushback {
			r.pushback = milliseconds(e.RetryAfter)
		}
	}
	st := status.New(code, e.Error())
	if with, err := st.WithDetails(details...); err == nil {
		st = with
	}
	r.err = st.Err()
	return r
}

func number(v float64) string { return strconv.FormatFloat(v, 'g', 6, 64) }

// milliseconds rounds up.
func milliseconds(d time.Duration) int64 {
	ms := int64(d / time.Millisecond)
	if d%time.Millisecond > 0 {
		ms++
	}
	return ms
}

// refusalCache keeps the latest refusal in gRPC's words: a shedder hands the
// same error to many, and refusals should be cheap when there are most.
type refusalCache struct {
	latest atomic.Pointer[refusal]
}

func (c *refusalCache) refuse(ctx context.Context, e *shedder.RefusedError) error {
	r := c.latest.Load()
	if r == nil || r.of != e {
		r = newRefusal(e)
		c.latest.Store(r)
	}
	if r.pushback > 0 {
		ms := pause(ctx, r.pushback)
		_ = grpc.SetTrailer(ctx, metadata.Pairs(pushbackHeader, strconv.FormatInt(ms, 10))) // without a stream, in a test, there is no trailer
	}
	return r.err
}

// pause makes a backoff of a pushback of first ms, or noRetry if the call's deadline would come first.
func pause(ctx context.Context, first int64) int64 {
	most := 2 * first << doublings(ctx)
	if t, ok := ctx.Deadline(); ok {
		spare := time.Until(t).Milliseconds() - first //nolint:forbidigo // a module of its own has no internal/clock
		if spare <= 0 {
			return noRetry
		}
		// A try that could be in time is not put off until it cannot.
		most = min(most, first+1+spare/2)
	}
	least := max(first, most/2)
	// Clients add no jitter to a pushback: those refused together would come back together.
	return least + rand.Int64N(most-least)
}

// doublings is how often the pushback is doubled: once for each earlier try of the call.
func doublings(ctx context.Context) int {
	v := metadata.ValueFromIncomingContext(ctx, attemptsHeader)
	if len(v) == 0 {
		return 0
	}
	n, _ := strconv.Atoi(v[0]) // 0 for what is no number
	return min(max(0, n), maxDoublings)
}
