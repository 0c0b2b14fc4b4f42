package client

import (
	"context"
	"errors"
	"net/http"
)

// seeks is how often a write is sent to find its run. Among four replicas chosen at random, 1 % do not find it.
const seeks = 16

type runKey struct{}

// OnlyAt returns a context whose writes are applied by only one run of the program: the one with that
// [Event.Start]. Use it for a write that rests on what an event has shown. With "", any run applies them.
//
// If one address leads to several replicas, a write that another one refuses is sent again on a new
// connection, up to 16 times in one attempt. Then, as after a restart, it fails with [ErrOtherRun].
// Reads are not affected.
func OnlyAt(ctx context.Context, start string) context.Context {
	return context.WithValue(ctx, runKey{}, start)
}

func wantedRun(ctx context.Context) string {
	run, _ := ctx.Value(runKey{}).(string)
	return run
}

// seek is exchange for a write that only the run in its header applies, and that no run has applied yet.
func (c *Client) seek(ctx context.Context, r *request, header http.Header, body []byte) ([]byte, error) {
	for range seeks {
		if answer, err := c.exchange(ctx, r, header, body); !errors.Is(err, errTurnedAway) {
			return answer, err
		}
		c.http.CloseIdleConnections() // a balancer of connections, such as a Service of Kubernetes, keeps each at its replica
	}
	return nil, ErrOtherRun
}
