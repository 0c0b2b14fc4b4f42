package tune

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/tune/api"
)

func wireLetter(l *bus.Letter) api.Letter {
	return api.Letter{
		ID: strconv.FormatUint(l.ID, 10), Seq: l.Seq, Stage: l.Stage, From: l.From, Reason: l.Reason.String(), Error: l.Error,
		Attempts: l.Attempts, First: l.First.UTC(), Last: l.Last.UTC(), Slip: l.Slip, Redrives: l.Redrives,
		Payload: fmt.Sprintf("%T", l.Envelope.Payload),
	}
}

func filter(stage, why, text string) (f bus.LetterFilter, p *api.Problem) {
	f = bus.LetterFilter{Stage: stage, Text: text}
	if why != "" {
		r, ok := reason.Parse(why)
		if !ok || r == reason.None { // in a filter that is any
			return f, withFaults(http.StatusBadRequest, api.Invalid, "no such reason", []api.Fault{{Field: "letter_reason", Value: clip(why), Bound: "must be one of " + allReasons()}})
		}
		f.Reason = r
	}
	return f, nil
}

func allReasons() string {
	var names []string
	for r := reason.None + 1; int(r) < reason.Count; r++ {
		names = append(names, r.String())
	}
	return strings.Join(names, ", ")
}

// getLetters pages with after and limit, and filters by stage, letter_reason
// and text. It takes no lock of the API.
func (a *API) getLetters(c *call) (any, *api.Problem) {
	q := c.URL.Query()
	f, p := filter(q.Get("stage"), q.Get("letter_reason"), q.Get("text"))
	if p != nil {
		return nil, p
	}
	if f.After, f.Limit, p = paging(c); p != nil {
		return nil, p
	}
	out := api.Letters{Letters: []api.Letter{}}
	page := a.bus.Letters().List(f)
	for i := range page {
		out.Letters = append(out.Letters, wireLetter(&page[i]))
	}
	if n := len(page); n == f.Limit {
		out.Next = strconv.FormatUint(page[n-1].Seq, 10)
	}
	return out, nil
}

func (a *API) letter(c *call) (bus.Letter, *api.Problem) {
	if id, err := strconv.ParseUint(c.PathValue("id"), 10, 64); err == nil {
		if l, ok := a.bus.Letters().Get(id); ok {
			return l, nil
		}
	}
	return bus.Letter{}, problem(http.StatusNotFound, api.NotFound, "there is no letter of that id")
}

func (a *API) getLetter(c *call) (any, *api.Problem) {
	l, p := a.letter(c)
	if p != nil {
		return nil, p
	}
	return wireLetter(&l), nil
}

func lettersOf(c *call, unused ...string) (q api.LettersRequest, f bus.LetterFilter, p *api.Problem) {
	if p = decodeBody(c.body, &q, unused...); p != nil {
		return q, f, p
	}
	faults := append(signed(q.Actor, q.Reason), emptyFilters(c.body, &q)...)
	if q.Limit < 0 {
		faults = append(faults, api.Fault{Field: "limit", Value: strconv.Itoa(q.Limit), Bound: "must be 0 (all) or more"})
	}
	if len(faults) > 0 {
		return q, f, malformed(faults)
	}
	f, p = filter(q.Stage, q.Why, q.Text)
	f.Exact, f.Limit, f.Through = q.Exact, q.Limit, q.Through
	if p != nil || q.ID == "" {
		return q, f, p
	}
	if f.ID, _ = strconv.ParseUint(q.ID, 10, 64); f.ID == 0 {
		p = malformed([]api.Fault{{Field: "id", Value: clip(q.ID), Bound: "must be the id of a letter"}})
	}
	return q, f, p
}

// emptyFilters names those that are in the body without a value. They would choose all letters, and are
// a variable that was not set more often than not.
func emptyFilters(body []byte, q *api.LettersRequest) (faults []api.Fault) {
	var given map[string]json.RawMessage
	_ = json.Unmarshal(body, &given) // q was read from it
	check := func(field string, empty bool) {
		if _, ok := given[field]; ok && empty {
			faults = append(faults, api.Fault{Field: field, Bound: "is empty: give a value, or leave it out to choose any"})
		}
	}
	check("id", q.ID == "")
	check("stage", q.Stage == "")
	check("letter_reason", q.Why == "")
	check("text", q.Text == "" && !q.Exact)
	if _, ok := given["through"]; ok && q.Through == 0 { // as latest_letter is before the first
		faults = append(faults, api.Fault{Field: "through", Bound: "must be the seq of a letter, 1 or more; leave it out to spare none"})
	}
	return faults
}

// recordLetters notes that n letters were redriven or purged. Nothing else says afterwards which.
func (a *API) recordLetters(c *call, action string, q *api.LettersRequest, n int) {
	e := api.Entry{Actor: q.Actor, Identity: c.id.name, Action: action, Resource: "letters", Reason: q.Reason, Detail: strconv.Itoa(n) + " letter"}
	if id, err := strconv.ParseUint(q.ID, 10, 64); err == nil {
		e.Resource += "/" + strconv.FormatUint(id, 10) // without the zeros that may stand in front
	}
	if n != 1 {
		e.Detail += "s"
	}
	if q.Stage != "" {
		e.Detail += " of stage " + clip(q.Stage)
	}
	if q.Why != "" {
		e.Detail += ", reason " + q.Why
	}
	if text := clip(q.Text); q.Exact && text == q.Text {
		e.Detail += fmt.Sprintf(", error %q", text)
	} else if text != "" {
		e.Detail += fmt.Sprintf(", error with %q", text)
	}
	a.record(e)
}

func redrivenAs(name string) (bus.RedriveIdentity, *api.Problem) {
	for _, as := range []bus.RedriveIdentity{bus.KeepID, bus.NewID, bus.AllNew} {
		if name == "" || name == as.String() {
			return as, nil
		}
	}
	return 0, malformed([]api.Fault{{Field: "as", Value: clip(name), Bound: "must be keep-id, new-id or all-new"}})
}

func (a *API) redrive(c *call) (any, *api.Problem) {
	q, f, p := lettersOf(c)
	if p != nil {
		return nil, p
	}
	o := bus.RedriveOptions{Filter: f, Rate: q.Rate, MaxRedrives: q.MaxRedrives}
	if q.Delay != "" {
		var err error
		if o.Delay, err = time.ParseDuration(q.Delay); err != nil || o.Delay < 0 {
			return nil, malformed([]api.Fault{{Field: "delay", Value: clip(q.Delay), Bound: "must be a duration of 0 or more, such as 10s"}})
		}
	}
	if o.Identity, p = redrivenAs(q.As); p != nil {
		return nil, p
	}
	// It never waits, and is done although its sender has gone: who asks again gets its answer.
	rep, err := a.bus.Letters().Redrive(context.WithoutCancel(c.Context()), o)
	if rep.Redriven+rep.Refused > 0 {
		a.recordLetters(c, "redrive", &q, rep.Redriven)
	}
	if err != nil {
		return nil, redriveNames().refusal(err)
	}
	out := api.LettersDone{Redriven: rep.Redriven, Refused: rep.Refused, Skipped: rep.Skipped}
	if rep.Err != nil {
		out.Error = rep.Err.Error()
	}
	return out, nil
}

func (a *API) purge(c *call) (any, *api.Problem) {
	forRedrive := []string{"delay", "per_second", "max_redrives", "as"}
	q, f, p := lettersOf(c, forRedrive...)
	if p != nil {
		return nil, p
	}
	var faults []api.Fault
	for i, given := range []bool{q.Delay != "", q.Rate != 0, q.MaxRedrives != 0, q.As != ""} {
		if given { // who thinks that it spares letters would lose them
			faults = append(faults, api.Fault{Field: forRedrive[i], Bound: "is for redrive"})
		}
	}
	if len(faults) > 0 {
		return nil, malformed(faults)
	}
	out := api.LettersDone{Purged: a.bus.Letters().Purge(f)}
	a.recordLetters(c, "purge", &q, out.Purged)
	return out, nil
}

const maxContent = 1 << 20 // bytes of JSON of one payload

// getContent shows what a letter holds: its type and size, and what the
// embedder's hook makes of the rest.
func (a *API) getContent(c *call) (any, *api.Problem) {
	l, p := a.letter(c)
	if p != nil {
		return nil, p
	}
	e := &l.Envelope
	out := api.Content{
		ID: strconv.FormatUint(l.ID, 10), Type: fmt.Sprintf("%T", e.Payload), Size: sizeOf(e.Payload),
		Redacted: e.Payload != nil || len(e.Headers) > 0,
	}
	if a.opt.Reveal == nil {
		return out, nil
	}
	out.Payload, out.Headers = a.reveal(l)
	out.Redacted = (out.Payload == nil && e.Payload != nil) || len(out.Headers) < len(e.Headers)
	return out, nil
}

// reveal asks the embedder; if that panics, or what it returns does when it is to be
// JSON, nothing is shown.
func (a *API) reveal(l bus.Letter) (payload json.RawMessage, headers map[string]string) {
	contain(a.bus, "reveal", slog.Uint64("id", l.ID), func() {
		shown, with := a.opt.Reveal(l)
		raw, err := json.Marshal(shown)
		if shown == nil || err != nil || len(raw) > maxContent {
			raw = nil
		}
		payload, headers = raw, with
	})
	return payload, headers
}

// sizeOf is the size in bytes of a payload that has one, else -1.
func sizeOf(payload any) (n int) {
	defer func() {
		if recover() != nil {
			n = -1
		}
	}()
	switch p := payload.(type) {
	case []byte:
		return len(p)
	case string:
		return len(p)
	case interface{ Size() int }:
		return p.Size()
	}
	return -1
}
