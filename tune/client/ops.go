package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/sedabus/seda/tune/api"
)

// get reads one resource, of which every release has the field tells, unless that is "".
func (c *Client) get[T any](ctx context.Context, tells string, r *request) (*T, error) {
	r.method, r.tells = http.MethodGet, tells
	return c.ask[T](ctx, r)
}

func (c *Client) ask[T any](ctx context.Context, r *request) (*T, error) {
	out := new(T)
	if err := c.call(ctx, r, out); err != nil {
		return nil, err
	}
	return out, nil
}

// Alive says whether the server answers at all. It needs no token.
func (c *Client) Alive(ctx context.Context) (*api.Health, error) {
	return c.get[api.Health](ctx, "ok", &request{name: "health", path: []string{"healthz"}, plain: true})
}

// Ready says whether the bus accepts work, and if not, why. A bus that is not ready is not an
// error. It needs no token.
func (c *Client) Ready(ctx context.Context) (*api.Health, error) {
	// With 503 older servers say that the bus is not ready. So does any JSON without "ok", such as a gateway's.
	h, err := c.get[api.Health](ctx, "", &request{name: "readiness", path: []string{"readyz"}, plain: true, also: http.StatusServiceUnavailable})
	if p, ok := errors.AsType[*api.Problem](err); ok && p.Status == http.StatusServiceUnavailable {
		return &api.Health{Reason: p.Detail}, nil
	}
	return h, err
}

// Me returns the identity that the server assigns to the client's token.
func (c *Client) Me(ctx context.Context) (*api.Me, error) {
	return c.get[api.Me](ctx, "payloads", &request{name: "identity check", path: []string{"v1", "me"}, plain: true})
}

// OpenAPI reads the server's description of its API. It needs no token.
func (c *Client) OpenAPI(ctx context.Context) (json.RawMessage, error) {
	doc, err := c.get[json.RawMessage](ctx, "openapi", &request{name: "OpenAPI description", path: []string{"openapi.json"}, plain: true})
	if err != nil {
		return nil, err
	}
	return *doc, nil
}

// Graph reads the observed routes of envelopes between stages.
func (c *Client) Graph(ctx context.Context) (*api.Graph, error) {
	return c.get[api.Graph](ctx, "edges", &request{name: "graph", path: []string{"v1", "graph"}, plain: true})
}

// Stages reads the statistics of the bus and of all stages.
func (c *Client) Stages(ctx context.Context) (*api.Stages, error) {
	return c.get[api.Stages](ctx, "stages", &request{name: "statistics", path: []string{"v1", "stages"}, plain: true})
}

// Bus reads statistics and settings of the bus.
func (c *Client) Bus(ctx context.Context) (*api.BusDetail, error) {
	return c.get[api.BusDetail](ctx, "settings", &request{name: "bus", path: []string{"v1", "bus"}, plain: true})
}

// Stage reads statistics and settings of one stage.
func (c *Client) Stage(ctx context.Context, stage string) (*api.StageDetail, error) {
	r, err := ofStage("stage", stage)
	if err != nil {
		return nil, err
	}
	return c.get[api.StageDetail](ctx, "settings", r)
}

// Recent reads the last fifteen minutes' statistics of a stage, or of the bus if stage is "".
func (c *Client) Recent(ctx context.Context, stage string) (*api.Recent, error) {
	r := &request{name: "recent figures", path: []string{"v1", "recent"}, plain: true}
	if stage != "" {
		var err error
		if r, err = ofStage("recent figures", stage, "recent"); err != nil {
			return nil, err
		}
	}
	return c.get[api.Recent](ctx, "points", r)
}

// Settings reads the settings of a resource by the name that it has in the
// history: "bus", "stages/NAME", "stages/NAME/credit" or "stages/NAME/shedder".
func (c *Client) Settings(ctx context.Context, resource string) (*api.Resource, error) {
	r, err := ofResource(resource)
	if err != nil {
		return nil, err
	}
	return c.get[api.Resource](ctx, "settings", r)
}

// Write changes settings of a resource, see [Client.Settings] for its name. All
// changes are in force when it returns, or none is. With a version above 0 it
// fails with api.Stale unless the settings are at that version.
func (c *Client) Write(ctx context.Context, resource string, version uint64, w *api.Write) (*api.Written, error) {
	r, err := ofResource(resource)
	if err != nil {
		return nil, err
	}
	r.method, r.version, r.body, r.tells = http.MethodPatch, version, w, "changes"
	return c.ask[api.Written](ctx, r)
}

// Pause stops the bus from accepting publishes, and returns all holds on it.
func (c *Client) Pause(ctx context.Context, h *api.HoldRequest) ([]api.Hold, error) {
	return c.hold(ctx, &request{name: "pause", path: []string{"v1", "bus", "pause"}, plain: true}, h)
}

// Resume lifts the hold of h.Actor on the bus, and returns those of others.
func (c *Client) Resume(ctx context.Context, h *api.HoldRequest) ([]api.Hold, error) {
	return c.hold(ctx, &request{name: "resume", path: []string{"v1", "bus", "resume"}, plain: true}, h)
}

// Suspend keeps a stage from starting handlers, and returns all holds on it.
func (c *Client) Suspend(ctx context.Context, stage string, h *api.HoldRequest) ([]api.Hold, error) {
	r, err := ofStage("suspend", stage, "suspend")
	if err != nil {
		return nil, err
	}
	return c.hold(ctx, r, h)
}

// ResumeStage lifts the hold of h.Actor on a stage, and returns those of others.
func (c *Client) ResumeStage(ctx context.Context, stage string, h *api.HoldRequest) ([]api.Hold, error) {
	r, err := ofStage("resume", stage, "resume")
	if err != nil {
		return nil, err
	}
	return c.hold(ctx, r, h)
}

func (c *Client) hold(ctx context.Context, r *request, h *api.HoldRequest) ([]api.Hold, error) {
	r.method, r.body = http.MethodPost, h
	holds, err := c.ask[[]api.Hold](ctx, r)
	if err != nil {
		return nil, err
	}
	return *holds, nil
}

// Advice says what the statistics of a stage suggest for its concurrency.
func (c *Client) Advice(ctx context.Context, stage string) (*api.Advice, error) {
	r, err := ofStage("advice", stage, "advice")
	if err != nil {
		return nil, err
	}
	return c.get[api.Advice](ctx, "why", r)
}

// InFlight lists what is in the handlers of a stage, oldest first.
func (c *Client) InFlight(ctx context.Context, stage string) (*api.Flights, error) {
	r, err := ofStage("list of what is in flight", stage, "inflight")
	if err != nil {
		return nil, err
	}
	return c.get[api.Flights](ctx, "in_flight", r)
}

// Cancel cancels the context of the handler that has the envelope with that id. The server's
// answer cannot be told from that of some other program; the answer of [Client.InFlight], which
// supplies the id, can.
func (c *Client) Cancel(ctx context.Context, stage, id, actor, reason string) error {
	if err := segment("delivery", id); err != nil {
		return err
	}
	r, err := ofStage("cancel", stage, "inflight", id)
	if err != nil {
		return err
	}
	r.method, r.query = http.MethodDelete, url.Values{"actor": {actor}, "reason": {reason}}
	_, err = c.ask[struct{}](ctx, r)
	return err
}

// LettersFilter says which dead letters [Client.Letters] lists. Empty fields
// match all.
type LettersFilter struct {
	Stage  string
	Reason string // as in api.Letter
	Text   string // is part of the error
	After  string // api.Letters.Next of the previous page
	Limit  int    // of a page: 1 to 1000; 0 is 100
}

// Letters reads a page of dead letters, oldest first.
func (c *Client) Letters(ctx context.Context, f LettersFilter) (*api.Letters, error) {
	q := url.Values{}
	for name, v := range map[string]string{"stage": f.Stage, "letter_reason": f.Reason, "text": f.Text, "after": f.After, "limit": whole(f.Limit)} {
		if v != "" {
			q.Set(name, v)
		}
	}
	return c.get[api.Letters](ctx, "letters", &request{name: "list of dead letters", path: []string{"v1", "letters"}, query: q, plain: true})
}

// Letter reads one dead letter, without its content.
func (c *Client) Letter(ctx context.Context, id string) (*api.Letter, error) {
	if err := segment("letter", id); err != nil {
		return nil, err
	}
	return c.get[api.Letter](ctx, "attempts", &request{name: "dead letter", path: []string{"v1", "letters", id}})
}

// Content reads the contents of a dead letter, as far as the server's program reveals them. It
// needs the right to see payloads.
func (c *Client) Content(ctx context.Context, id string) (*api.Content, error) {
	if err := segment("letter", id); err != nil {
		return nil, err
	}
	return c.get[api.Content](ctx, "redacted", &request{name: "content of dead letters", path: []string{"v1", "letters", id, "content"}})
}

// Redrive sends dead letters back to where they failed.
func (c *Client) Redrive(ctx context.Context, q *api.LettersRequest) (*api.LettersDone, error) {
	return c.ask[api.LettersDone](ctx, &request{name: "redrive", method: http.MethodPost, path: []string{"v1", "letters", "redrive"}, body: q, plain: true, tells: "redriven"})
}

// Purge deletes dead letters.
func (c *Client) Purge(ctx context.Context, q *api.LettersRequest) (*api.LettersDone, error) {
	return c.ask[api.LettersDone](ctx, &request{name: "purge", method: http.MethodPost, path: []string{"v1", "letters", "purge"}, body: q, plain: true, tells: "purged"})
}

// History reads up to limit entries (1 to 1000; 0 is 100) that follow the one with the sequence
// number after, oldest first.
func (c *Client) History(ctx context.Context, after uint64, limit int) (*api.History, error) {
	q := url.Values{"after": {strconv.FormatUint(after, 10)}}
	if limit != 0 {
		q.Set("limit", whole(limit))
	}
	page, err := c.get[api.History](ctx, "entries", &request{name: "history", path: []string{"v1", "history"}, query: q, plain: true})
	if err == nil && slices.ContainsFunc(page.Entries, func(e api.Entry) bool { return e.Seq <= after }) { // who reads on would never end
		return nil, fmt.Errorf("%w: %s answers with entries of the history that are not behind %d; a proxy before it may ignore the query", ErrNotAPI, c.Server(), after)
	}
	return page, err
}

func whole(n int) string { return strings.TrimPrefix(strconv.Itoa(n), "0") }

// ofStage returns the request of a part of a stage.
func ofStage(name, stage string, rest ...string) (*request, error) {
	path := append([]string{"v1", "stages", stage}, rest...)
	for _, s := range path[2:] {
		if err := segment("stage", s); err != nil {
			return nil, err
		}
	}
	return &request{name: name, path: path}, nil
}

func ofResource(resource string) (*request, error) {
	path := append([]string{"v1"}, strings.Split(resource, "/")...)
	for _, s := range path {
		if err := segment("resource", s); err != nil {
			return nil, err
		}
	}
	return &request{name: "settings of " + resource, path: path}, nil
}

// segment refuses what would name another path than the one that is meant.
func segment(what, s string) error {
	if s == "" || s == "." || s == ".." || strings.Contains(s, "/") {
		return fmt.Errorf("%w: %q cannot be the name of a %s", ErrInvalid, s, what)
	}
	return nil
}
