package bus

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sedabus/seda/reason"
)

// Headers that a dead letter has in a dead-letter stage; [Envelope.Letter] reads these and some more.
const (
	HeaderLetterStage    = "seda-letter-stage"
	HeaderLetterReason   = "seda-letter-reason"
	HeaderLetterError    = "seda-letter-error"
	HeaderLetterAttempts = "seda-letter-attempts"
)

const (
	headerLetter         = "seda-letter-" // how all of them begin
	headerLetterID       = "seda-letter-id"
	headerLetterFrom     = "seda-letter-from"
	headerLetterFirst    = "seda-letter-first"
	headerLetterLast     = "seda-letter-last"
	headerLetterSlip     = "seda-letter-slip" // the names, each in quotes
	headerLetterRedrives = "seda-letter-redrives"
	headerLetterNextKey  = "seda-letter-next-key" // only if a Rekey has yet to take effect
)

// writeTo puts what l records into e's headers, which nobody shares, in place of an earlier letter's.
func (l *Letter) writeTo(e *Envelope) {
	var slip []byte
	for _, name := range l.Slip {
		slip = strconv.AppendQuote(slip, name)
	}
	record := []Header{
		{HeaderLetterStage, l.Stage},
		{HeaderLetterReason, l.Reason.String()},
		{HeaderLetterError, l.Error},
		{HeaderLetterAttempts, strconv.Itoa(l.Attempts)},
		{headerLetterID, strconv.FormatUint(l.ID, 10)},
		{headerLetterFrom, l.From},
		{headerLetterFirst, l.First.UTC().Format(time.RFC3339Nano)},
		{headerLetterLast, l.Last.UTC().Format(time.RFC3339Nano)},
		{headerLetterSlip, string(slip)},
		{headerLetterRedrives, strconv.Itoa(l.Redrives)},
	}
	if l.Envelope.rekeyed() {
		record = append(record, Header{headerLetterNextKey, l.Envelope.nextKey()})
	}
	e.Headers = slices.Clip(append(withoutLetter(e.Headers), record...))
}

func withoutLetter(hs []Header) []Header {
	return slices.DeleteFunc(hs, func(h Header) bool { return strings.HasPrefix(h.Name, headerLetter) })
}

// Letter reports whether e has arrived in a dead-letter stage as a dead letter, and if so
// returns the record that the store would have kept. That information travels in headers whose
// names begin with "seda-letter-". In the result Seq is 0, and Envelope is a Clone without
// these headers. As in the store, it keeps a Rekey that had yet to take effect.
//
// To resume the envelope, set its slip to Via(l.Slip...) and publish it to l.Stage. It still
// has its idempotency key, which a DedupWindow in that stage may remember.
func (e *Envelope) Letter() (l Letter, ok bool) {
	if l.Stage, ok = e.Header(HeaderLetterStage); !ok {
		return l, false
	}
	value := func(name string) string {
		v, _ := e.Header(name)
		return v
	}
	l.TextID, l.From, l.Error = e.TextID(), value(headerLetterFrom), value(HeaderLetterError)
	l.ID, _ = strconv.ParseUint(value(headerLetterID), 10, 64)
	l.Reason, _ = reason.Parse(value(HeaderLetterReason))
	l.Attempts, _ = strconv.Atoi(value(HeaderLetterAttempts))
	l.Redrives, _ = strconv.Atoi(value(headerLetterRedrives))
	l.First, _ = time.Parse(time.RFC3339Nano, value(headerLetterFirst))
	l.Last, _ = time.Parse(time.RFC3339Nano, value(headerLetterLast))
	for rest := value(headerLetterSlip); ; {
		quoted, err := strconv.QuotedPrefix(rest)
		if err != nil {
			break
		}
		name, _ := strconv.Unquote(quoted)
		l.Slip, rest = append(l.Slip, name), rest[len(quoted):]
	}
	l.Envelope = e.Clone()
	l.Envelope.Headers = withoutLetter(l.Envelope.Headers)
	if key, rekeyed := e.Header(headerLetterNextKey); rekeyed {
		l.Envelope.Rekey(key)
	}
	return l, true
}
