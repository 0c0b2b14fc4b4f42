package client

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/sedabus/seda/tune/api"
)

const (
	maxBody   = 64 << 20
	firstWait = 100 * time.Millisecond // before the second attempt; doubles
	maxWait   = 5 * time.Second        // the longest pause; a server that asks for more is not waited for
)

// request is one operation.
type request struct {
	name    string // what the operation is called where a server lacks it
	method  string
	path    []string // segments, not escaped
	query   url.Values
	body    any
	version uint64 // for If-Match; 0 is any
	plain   bool   // 404 can only mean that the server has no such operation
	streams bool   // JSON is no answer to it
	also    int    // a status besides 200 with which the answer may come
	tells   string // a field without which the answer is not of this operation

	sentTo string // the only run of the program that may apply the write; "" is any
	astray bool   // it was sent to whichever replica gets it, so that no repetition can find the same
}

// call sends r, again if need be, and decodes the answer into out.
func (c *Client) call(ctx context.Context, r *request, out any) error {
	var body []byte
	if r.body != nil {
		var err error
		if body, err = json.Marshal(r.body); err != nil {
			return fmt.Errorf("%w: the body of %s: %w", ErrInvalid, r.name, err)
		}
	}
	header := http.Header{}
	if r.method != http.MethodGet {
		header.Set("Content-Type", api.TypeJSON)
		// In lower case, by which net/http does not know it. It would else repeat the write by itself where a
		// connection that was used before breaks, and tell only of the repetition, as if nothing had been sent.
		header["idempotency-key"] = []string{rand.Text()}
	}
	if r.version != 0 {
		header.Set("If-Match", strconv.Quote(strconv.FormatUint(r.version, 10)))
	}
	wait := firstWait
	var unanswered error // of an attempt that may have been done
	for attempt := 1; ; attempt++ {
		answer, err := c.once(ctx, r, header, body, unanswered != nil)
		if err == nil {
			return lastWord(unanswered, accept(ctx, r, answer, out))
		}
		pause, again := comeAgain(err, wait)
		if !again || attempt >= c.cfg.Attempts || !sleep(ctx, pause) {
			return lastWord(unanswered, err)
		}
		if r.method != http.MethodGet && errors.Is(err, ErrUnreachable) && !neverLeft(err) {
			unanswered = err
		}
		wait = min(2*wait, maxWait)
	}
}

func neverLeft(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return errors.Is(err, ErrNotSent) || ok && (op.Op == "dial" || op.Op == "proxyconnect")
}

// lastWord is err, unless that is of a repetition which never left or was turned away at the door, and so does not say what
// became of the write that got no answer.
func lastWord(unanswered, err error) error {
	if unanswered != nil && (neverLeft(err) || errors.Is(err, ErrInvalid)) { // the latter is of the token's file
		return unanswered
	}
	if errors.Is(err, errTurnedAway) {
		return fmt.Errorf("%w; %s", unanswered, err.Error())
	}
	if unanswered != nil && errors.Is(err, ErrNotAPI) { // a proxy's page
		return fmt.Errorf("%w; asked again: %s", unanswered, err.Error())
	}
	p, ok := errors.AsType[*api.Problem](err)
	if unanswered == nil || !ok || p.Reason != api.TooMany && p.Reason != api.Unauthorized && p.Reason != api.Forbidden {
		return err
	}
	return fmt.Errorf("%w; asked again, it says %s", unanswered, p.Error())
}

// comeAgain says whether another attempt may help, and when.
func comeAgain(err error, wait time.Duration) (time.Duration, bool) {
	if p, ok := errors.AsType[*api.Problem](err); ok {
		d, err := time.ParseDuration(p.RetryWait)
		return max(d, wait), p.Reason == api.TooMany && err == nil && d <= maxWait
	}
	return wait, errors.Is(err, ErrUnreachable) || errors.Is(err, errSilentPipe)
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

// timed bounds the wait for one answer.
func (c *Client) timed(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, c.cfg.Timeout, fmt.Errorf("%w within %v", ErrUnreachable, c.cfg.Timeout))
}

// once sends r a single time and returns the body of the answer. maybeDone says that an earlier attempt may have been applied.
func (c *Client) once(ctx context.Context, r *request, header http.Header, body []byte, maybeDone bool) ([]byte, error) {
	if r.method == http.MethodGet {
		return c.seek(ctx, r, only(wantedRun(ctx), header), body)
	}
	if err := c.knock(ctx, r, maybeDone); err != nil {
		return nil, err
	}
	if run := wantedRun(ctx); run != "" && !maybeDone {
		r.sentTo = run
		return c.seek(ctx, r, only(run, header), body)
	}
	answer, err := c.exchange(ctx, r, only(r.sentTo, header), body)
	if maybeDone || !errors.Is(err, errTurnedAway) {
		return answer, err
	}
	// Nothing is done yet, and behind a balancer the run that was read from may never get the write.
	r.sentTo, r.astray = "", true
	return c.exchange(ctx, r, header, body)
}

// exchange is one request and its answer.
func (c *Client) exchange(ctx context.Context, r *request, header http.Header, body []byte) ([]byte, error) {
	ctx, cancel := c.timed(ctx)
	defer cancel()
	res, err := c.send(ctx, r, header, body)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close() //nolint:errcheck // it was only read
	answer, err := io.ReadAll(io.LimitReader(res.Body, maxBody+1))
	switch {
	case err != nil:
		return nil, c.unreachable(ctx, err)
	case len(answer) > maxBody:
		return nil, fmt.Errorf("%w: %s sent more than %d bytes", ErrNotAPI, c.Server(), maxBody)
	case (r.method == http.MethodGet || res.StatusCode == http.StatusConflict) && differ(header.Get(api.HeaderStart), res.Header.Get(api.HeaderStart)):
		return nil, errTurnedAway
	}
	if k, ok := ctx.Value(keepKey{}).(*Answer); ok && r.method == http.MethodGet {
		k.Start = res.Header.Get(api.HeaderStart)
	}
	return answer, c.verdict(r, res, answer)
}

// send returns the answer with its body still to be read.
func (c *Client) send(ctx context.Context, r *request, header http.Header, body []byte) (*http.Response, error) {
	u := c.base.JoinPath(escaped(r.path)...) //nolint:gosec // each segment is escaped, and segment refuses the dots
	u.RawQuery = r.query.Encode()
	return c.sendTo(ctx, r.method, u, header, body)
}

func (c *Client) sendTo(ctx context.Context, method string, u *url.URL, header http.Header, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	for name := range header { // the transport would refuse it, too, but as if no answer had come
		if v := header.Get(name); strings.ContainsFunc(v, unicode.IsControl) {
			return nil, fmt.Errorf("%w: %s is %.200q: must have no line break or other control character", ErrInvalid, name, v)
		}
	}
	req.Header = header.Clone()
	token, err := c.token(ctx)
	if err != nil {
		return nil, err
	}
	if token != "" && c.belowPrefix(u) {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := c.http.Do(req)
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}
	return res, nil
}

func escaped(segments []string) []string {
	out := make([]string, len(segments))
	for i, s := range segments {
		out[i] = url.PathEscape(s)
	}
	return out
}

// unreachable says why no answer came: the caller's own context goes first.
func (c *Client) unreachable(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		if errors.Is(cause, ErrUnreachable) {
			return fmt.Errorf("%w from %s", cause, c.Server())
		}
		if !errors.Is(cause, errSilent) && !errors.Is(cause, errNoEvents) {
			return cause
		}
		err = cause
	}
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err // its text repeats method and address
	}
	return fmt.Errorf("%w from %s: %w", ErrUnreachable, c.Server(), err)
}

// verdict turns an answer that is none of the operation's into an error.
func (c *Client) verdict(r *request, res *http.Response, body []byte) error {
	kind, _, _ := mime.ParseMediaType(res.Header.Get("Content-Type")) // "" is none of ours
	switch {
	case kind == api.TypeProblem:
		p := &api.Problem{}
		if err := json.Unmarshal(body, p); err != nil || p.Reason == "" {
			break
		}
		return c.refusal(r, p)
	case (kind == api.TypeJSON && !r.streams || kind == api.TypeEvents) && (res.StatusCode == http.StatusOK || res.StatusCode == r.also):
		return nil
	case res.StatusCode == http.StatusBadGateway, res.StatusCode == http.StatusServiceUnavailable, res.StatusCode == http.StatusGatewayTimeout:
		return fmt.Errorf("%w from %s: something before it says %s", ErrUnreachable, c.Server(), res.Status)
	}
	return fmt.Errorf("%w: %s answers %s with %s; %s",
		ErrNotAPI, c.Server(), res.Status, strconv.Quote(kind), redirect(res)+adviceAt(res.StatusCode, body))
}

// refusal is the error for a problem that the server has answered r with.
func (c *Client) refusal(r *request, p *api.Problem) error {
	switch {
	case lacks(r, p):
		return &unsupportedError{c.Server(), r, p}
	case p.Reason == api.Invalid && p.Detail == cutBody: // says nothing of the write, nor of an earlier attempt
		return fmt.Errorf("%w from %s: the request was cut off on its way", ErrUnreachable, c.Server())
	}
	return p
}

// redirect says where an answer leads, if anywhere, without the parts that may be secret.
func redirect(res *http.Response) string {
	to, err := res.Location()
	if err != nil || res.StatusCode < http.StatusMultipleChoices || res.StatusCode >= http.StatusBadRequest {
		return ""
	}
	return fmt.Sprintf("it redirects to %.200q, which is not followed; ", (&url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path}).String())
}

// adviceAt says what to look at after an answer that is not of the API.
func adviceAt(status int, body []byte) string {
	switch status {
	case http.StatusBadRequest:
		if bytes.Contains(body, []byte("HTTP request")) && bytes.Contains(body, []byte("HTTPS")) { // net/http, nginx
			return "that server has TLS: its address would begin with https://"
		}
		if bytes.Contains(body, []byte("SSL certificate")) { // nginx, after the handshake
			return "a proxy before it wants a client certificate that has not expired, from an authority that it trusts"
		}
	case http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity:
		return "a proxy before it may replace the API's refusals with pages of its own"
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusProxyAuthRequired, http.StatusTooManyRequests:
		return "if the address is right, a proxy before it refuses"
	case http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect:
		return "check the address and its prefix; if they are right, a proxy before it may want a login"
	}
	return "check the address and its prefix"
}

// noPath is how servers of version 1 tell a path that they do not have from a
// stage or letter that does not exist.
const noPath = "there is no such path"

// cutBody is how they tell a request that has arrived in part from one that is malformed.
const cutBody = "the body could not be read"

func lacks(r *request, p *api.Problem) bool {
	return p.Reason == api.Method || p.Reason == api.NotFound && (r.plain || p.Detail == noPath)
}

// unsupportedError names an operation that the server does not have.
type unsupportedError struct {
	server  string
	request *request
	problem *api.Problem
}

func (e *unsupportedError) Error() string {
	return fmt.Sprintf("client: %s has no %s (%s /%s): its release of seda is older, or the API is mounted below another prefix",
		e.server, e.request.name, e.request.method, strings.Join(e.request.path, "/"))
}

func (e *unsupportedError) Unwrap() []error { return []error{errors.ErrUnsupported, e.problem} }

// accept decodes an answer and keeps it where the caller asked for that.
func accept(ctx context.Context, r *request, body []byte, out any) error {
	if err := json.Unmarshal(body, out); err != nil {
		return fmt.Errorf("%w: its answer cannot be read: %w", ErrNotAPI, err)
	}
	if !r.answeredBy(body) {
		return fmt.Errorf("%w: its answer says nothing of the %s; check the address and its prefix", ErrNotAPI, r.name)
	}
	if k, ok := ctx.Value(keepKey{}).(*Answer); ok {
		k.Body, k.into = body, out
	}
	return nil
}

// answeredBy is false for JSON that decodes only because it holds nothing of ours: a write would seem done, a bus empty.
func (r *request) answeredBy(body []byte) bool {
	if r.tells == "" {
		return string(bytes.TrimSpace(body)) != "null"
	}
	var fields map[string]json.RawMessage
	return json.Unmarshal(body, &fields) == nil && fields[r.tells] != nil
}
