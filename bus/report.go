package bus

import (
	"fmt"
	"strings"
	"time"
)

// Report is what a shutdown has come to.
type Report struct {
	// Drained says that nothing had to be abandoned and everybody was told.
	Drained bool
	// Stats is the account at the end. Pending is zero, but for what was held by a
	// journal, a hook, or a method of a payload or an error that did not return within a second more.
	// Workers are not waited for: Delivered and the timings may lack their last claims, also after a drain.
	Stats Stats
	// Abandoned names the envelopes that were given up, at most 1000 of them. A publish that a pub/sub stage
	// had copied is there by its copies: they have its TextID, and the IDs of its Result's Copies.
	// To do the work again later, keep it in a [Journal].
	Abandoned []AbandonedInfo
	// Stuck names the handler calls and deliveries that were under way when the
	// bus cut its work off. Their contexts are cancelled at that moment, and
	// nobody waits for them: one may return right after. Their envelopes are
	// abandoned.
	Stuck []StuckInfo
	// Callbacks is the number of completion callbacks that had not begun.
	Callbacks int
	// StuckCallback is what the one that they wait for, which had not returned, was called with; else nil.
	StuckCallback *Result
	// Untold is the number of ends that the journal, the tracer or a hook was still being
	// told of. Such a record may be missing after a crash, so that the envelope comes
	// again.
	Untold int
	// Took is how long the shutdown waited.
	Took time.Duration

	calling bool // a callback had not returned
	writing int  // publishes that waited for the journal; they are refused
}

// AbandonedInfo is an envelope that was given up.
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
// stages, and which handler calls did not return.
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "drained: %v in %v; %s", r.Drained, r.Took.Round(time.Millisecond), r.Stats.Account())
	if left := r.left(); left != "" {
		b.WriteString("\nleft: " + left)
	}
	for _, s := range r.Stuck {
		fmt.Fprintf(&b, "\nstuck: stage %q envelope %d for %v", s.Stage, s.ID, s.Age.Round(time.Millisecond))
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
