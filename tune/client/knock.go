package client

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/sedabus/seda/tune/api"
)

// maxKnockBody is how much of the answer to a knock is read, so that its connection can be used again.
const maxKnockBody = 64 << 10

var errTurnedAway = errors.New("it is not sent again, since the program has restarted or another replica answers")

// unsentError is why a write was held back.
type unsentError struct{ error }

func (e unsentError) Unwrap() []error { return []error{e.error, ErrNotSent} }

// knock makes sure that the program answers before a write is sent. A write to one that is frozen would lie in
// its socket, and be applied when it goes on: long after its sender has given up, and perhaps after a later write.
//
// It also keeps a write that may have been done from another run, which does not know its Idempotency-Key.
func (c *Client) knock(ctx context.Context, r *request, maybeDone bool) error {
	if maybeDone && r.astray {
		return errTurnedAway
	}
	ctx, cancel := c.timed(ctx)
	defer cancel()
	// Not /healthz, which a proxy or the program may answer by itself, and with 503 just when a write is needed.
	me := &request{method: http.MethodGet, path: []string{"v1", "me"}}
	res, err := c.send(ctx, me, http.Header{}, nil)
	if err != nil {
		if maybeDone && !errors.Is(err, ErrUnreachable) {
			return err // such as the caller's own cause, which says nothing of what was sent
		}
		return unsentError{err}
	}
	defer res.Body.Close() //nolint:errcheck // it was only read
	_, _ = io.CopyN(io.Discard, res.Body, maxKnockBody)
	// A refusal shows that nothing is frozen, and the write may get through. But a repetition has to know who answers.
	holds := res.StatusCode == http.StatusGatewayTimeout || maybeDone && r.sentTo != ""
	if err := c.verdict(me, res, nil); holds && errors.Is(err, ErrUnreachable) {
		return unsentError{err}
	}
	run := res.Header.Get(api.HeaderStart) // older servers send none
	if maybeDone && differ(r.sentTo, run) {
		return errTurnedAway
	}
	if !maybeDone {
		r.sentTo, r.astray = run, false
	}
	return nil
}

// differ says whether two runs are known to be different ones.
func differ(a, b string) bool { return a != "" && b != "" && a != b }

// only returns the header of a request that is for no other run: a balancer may lead it elsewhere than the one before.
func only(run string, h http.Header) http.Header {
	if run != "" {
		h = h.Clone()
		h.Set(api.HeaderStart, run)
	}
	return h
}
