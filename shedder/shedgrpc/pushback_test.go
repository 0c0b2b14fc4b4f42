package shedgrpc_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/shedgrpc"
)

// Told to wait for an hour, the client would do so until its deadline, and report only that.
func TestAClientIsNotToldToWaitBeyondItsDeadline(t *testing.T) {
	const policy = `{"methodConfig":[{"name":[{}],"retryPolicy":{"maxAttempts":2,"initialBackoff":"0.1s","maxBackoff":"1s",
		"backoffMultiplier":2,"retryableStatusCodes":["RESOURCE_EXHAUSTED"]}}]}`
	b := newBed(t, shedgrpc.Config{}, 1, &service{}, grpc.WithDefaultServiceConfig(policy))
	b.policy.answer(shedder.Verdict{Action: shedder.Refuse, RetryAfter: time.Hour})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	var trailer metadata.MD
	err := b.check(ctx, grpc.Trailer(&trailer))
	require.Equal(t, codes.ResourceExhausted, status.Code(err))
	require.Equal(t, []string{"-1"}, trailer.Get("grpc-retry-pushback-ms"))
	_, retry := details(t, err)
	require.Equal(t, time.Hour, retry.RetryDelay.AsDuration())
}
