package client

import (
	"context"
	"errors"
	"net/http"
)

// seeks is how often a request is sent to find its run. Among four replicas chosen at random, 1 % do not find it.
const seeks = 16

const otherRun = "the program has restarted, or another replica answers"

type runKey struct{}

// OnlyAt returns a context whose writes are applied, and whose reads are answered, by only one run of the
// program: the one with that [Event.Start] or [Answer.Start]. Use it for a request that rests on what that
// run has shown. With "", any run will do.
//
// If one address leads to several replicas, a request that reaches another one is sent again on a new
// connection, up to 16 times in one attempt. Then, as after a restart, it fails with [ErrOtherRun].
// [Client.Events], [Client.Fetch] and the reads that need no token are not affected.
func OnlyAt(ctx context.Context, start string) context.Context {
	return context.WithValue(ctx, runKey{}, start)
}

func wantedRun(ctx context.Context) string {
	run, _ := ctx.Value(runKey{}).(string)
	return run
}

// seek is exchange for a request that is only for the run in its header, and that no run has applied yet.
func (c *Client) seek(ctx context.Context, r *request, header http.Header, body []byte) ([]byte, error) {
	for range seeks {
		if answer, err := c.exchange(ctx, r, header, body); !errors.Is(err, errTurnedAway) {
			return answer, err
		}
		c.http.CloseIdleConnections() // a balancer of connections, such as a Service of Kubernetes, keeps each at its replica
	}
	if r.method == http.MethodGet {
		return nil, unreadError{}
	}
	return nil, ErrOtherRun
}

// unreadError matches ErrOtherRun without its words, which are of a write.
type unreadError struct{}

func (unreadError) Error() string { return "client: " + otherRun }
func (unreadError) Unwrap() error { return ErrOtherRun }
