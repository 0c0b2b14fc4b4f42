package bus

import (
	"fmt"
	"strings"
	"time"
)

// Report describes the outcome of a shutdown.
type Report struct {
	// Drained says that nothing was abandoned and every end was reported. An end that the
	// journal refused counts as reported: see Stats.JournalErrors.
	Drained bool
	// Stats is the final account. Pending is zero, except for envelopes held up by a journal, a
	// hook, or a method of a payload or error that did not return within a further second. The
	// shutdown does not wait for workers, so Delivered and the timings may lack their last
	// claims, even after a full drain. Nor does it wait for the publishers that it has woken, so
	// Refused may lack their refusals.
	Stats Stats
	// Abandoned lists the abandoned envelopes, at most 1000 of them. A publish that a topic had
	// already copied is listed as its copies: they have its TextID, and the IDs that appear in
	// its Result's Copies. To redo the work later, record it in a [Journal].
	Abandoned []AbandonedInfo
	// Stuck lists the handler calls and deliveries that were in progress when the bus stopped.
	// Their envelopes are abandoned and their contexts cancelled at that moment. Nothing waits
	// for them, so one may return right afterwards.
	Stuck []StuckInfo
	// Callbacks is the number of completion callbacks that had not begun.
	Callbacks int
	// StuckCallback is the argument of the callback that had not returned and was holding up
	// the Callbacks, or nil.
	StuckCallback *Result
	// Untold is the number of ends that were still being reported to the journal, the tracer or
	// a hook. After a crash such a record may be missing, so the envelope would be delivered
	// again.
	Untold int
	// Took is how long the shutdown waited.
	Took time.Duration

	calling bool // a callback had not returned
	writing int  // publishes that waited for the journal; they are refused

	why string // the shutdown did not wait for what it abandoned
}

// Why a shutdown has abandoned work without waiting for it.
const (
	whyNoTime   = "the context had already ended when Shutdown was called"
	whyDueLater = "Shutdown does not wait for retries and publishes for later that are due after its deadline"
)

// early is that reason as the end of a sentence, or "".
func (r Report) early() string {
	if r.why == "" {
		return ""
	}
	return "; " + r.why
}

// AbandonedInfo describes an abandoned envelope.
type AbandonedInfo struct {
	Stage    string
	ID       uint64
	TextID   string
	InFlight bool
}

// StuckInfo is a handler call, or an unsettled delivery, that outlived the
// bus.
type StuckInfo struct {
	Stage string
	InFlight
}

// maxListed bounds the envelopes that a report names.
const maxListed = 1000

// String is a summary of a few lines: the account, what was abandoned in which
// stages, which handler calls did not return, and how many entries the journal refused.
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "drained: %v in %v; %s", r.Drained, r.Took.Round(time.Millisecond), r.Stats.Account())
	if left := r.left(); left != "" {
		b.WriteString("\nleft: " + left + r.early())
	}
	for _, s := range r.Stuck {
		fmt.Fprintf(&b, "\nstuck: stage %q envelope %d for %v", s.Stage, s.ID, s.Age.Round(time.Millisecond))
	}
	if n := r.Stats.JournalErrors; n > 0 {
		fmt.Fprintf(&b, "\njournal: %d entries were not recorded, so a restore may repeat finished work", n)
	}
	return b.String()
}

// left says in a line what was not finished, and where; "" is nothing.
func (r Report) left() string {
	var parts []string
	for i := range r.Stats.Stages {
		if s := &r.Stats.Stages[i]; s.Abandoned > 0 {
			part := fmt.Sprintf("%d abandoned in stage %q", s.Abandoned, s.Name)
			if n := s.Copies.Abandoned; n > 0 { // the account has their publishes only
				part += fmt.Sprintf(" (copies among them: %d)", n)
			}
			if s.Suspended {
				part += " (suspended)"
			}
			parts = append(parts, part)
		}
	}
	if n := len(r.Stuck); n > 0 {
		parts = append(parts, fmt.Sprintf("handler calls that did not return: %d", n))
	}
	return strings.Join(append(parts, r.untold()...), ", ")
}

// sum is left without the stages, for an error.
func (r Report) sum() string {
	var parts []string
	if n := r.Stats.Abandoned; n > 0 {
		parts = append(parts, fmt.Sprintf("%d abandoned", n))
	} else if n := r.Stats.Copies.Abandoned; n > 0 {
		parts = append(parts, fmt.Sprintf("%d copies abandoned", n))
	}
	if n := len(r.Stuck); n > 0 {
		parts = append(parts, fmt.Sprintf("%d stuck", n))
	}
	return strings.Join(append(parts, r.untold()...), ", ")
}

// untold says who had not been told, or had not returned.
func (r Report) untold() (parts []string) {
	if n := r.Stats.Pending; n > 0 {
		parts = append(parts, fmt.Sprintf("%d still held by a journal, a hook or a method such as ClonePayload that has not returned", n))
	}
	if r.writing > 0 {
		parts = append(parts, fmt.Sprintf("%d publishes in a journal that has not returned", r.writing))
	}
	if r.Callbacks > 0 {
		parts = append(parts, fmt.Sprintf("%d callbacks left", r.Callbacks))
	}
	if c := r.StuckCallback; c != nil {
		parts = append(parts, fmt.Sprintf("a callback that has not returned (envelope %d of stage %q)", c.ID, c.Stage))
	} else if r.calling {
		parts = append(parts, "a callback that has not returned")
	}
	if r.Untold > 0 {
		parts = append(parts, fmt.Sprintf("%d ends untold, to a journal or a hook that has not returned", r.Untold))
	}
	return parts
}
