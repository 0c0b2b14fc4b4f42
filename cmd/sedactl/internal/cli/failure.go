package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/reading"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// Exit codes. Scripts rely on them: none gets another meaning.
const (
	ExitOK          = 0
	ExitFailure     = 1   // something went wrong, or an account does not balance
	ExitUsage       = 2   // the command line, the configuration or a file makes no sense
	ExitUnreachable = 3   // no answer, or not from a tuning API; a write may have been done
	ExitForbidden   = 4   // the token or certificate does not allow it
	ExitNotFound    = 5   // no such stage or letter, or the server is too old for the command
	ExitRefused     = 6   // a value is out of its bounds
	ExitConflict    = 7   // somebody else owns or has changed it, it is too soon, or the bus cannot change so
	ExitDifferent   = 8   // apply --dry-run --exit-code: something would change
	ExitCut         = 130 // interrupted, as a shell would report the signal
)

// exitCodes is the table for help and docs.
var exitCodes = []struct {
	code int
	text string
}{
	{ExitOK, "done"},
	{ExitFailure, "failed, or an account of the demo does not balance"},
	{ExitUsage, "the command line, the configuration or a file makes no sense; nothing was changed"},
	{ExitUnreachable, "no answer, or not from a tuning API"},
	{ExitForbidden, "the token or certificate does not allow it; nothing was changed"},
	{ExitNotFound, "no such stage or letter, or the server is too old for the command"},
	{ExitRefused, "a value is out of its bounds; nothing was changed"},
	{ExitConflict, "somebody else owns or has changed the setting, it is too soon, or the bus cannot change so; nothing was changed, and another try may not help"},
	{ExitDifferent, "apply --dry-run --exit-code: something would change"},
	{ExitCut, "interrupted"},
}

// failure is an error that is not the command line's fault.
type failure struct {
	err  error // nil: all has been said
	code int
}

func (f *failure) Error() string {
	if f.err == nil {
		return fmt.Sprintf("exit code %d", f.code)
	}
	return f.err.Error()
}

func (f *failure) Unwrap() error { return f.err }

// failed marks an error as a failure of what was asked for.
func failed(err error) error {
	if err == nil {
		return nil
	}
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	return &failure{explained(err), codeOf(err)}
}

// errInterrupted is the cause of contexts that a signal ended.
var errInterrupted = errors.New("interrupted")

func codeOf(err error) int {
	switch {
	case errors.Is(err, errInterrupted):
		return ExitCut
	case errors.Is(err, client.ErrUnreachable), errors.Is(err, client.ErrNotAPI), errors.Is(err, context.DeadlineExceeded):
		return ExitUnreachable
	case errors.Is(err, errors.ErrUnsupported):
		return ExitNotFound
	case errors.Is(err, client.ErrInvalid), errors.Is(err, errOpenServer):
		return ExitUsage
	case errors.Is(err, client.ErrOtherRun):
		return ExitConflict
	}
	p, ok := errors.AsType[*api.Problem](err)
	if !ok {
		return ExitFailure
	}
	switch p.Reason {
	case api.Unauthorized, api.Forbidden:
		return ExitForbidden
	case api.NotFound:
		return ExitNotFound
	case api.Invalid, api.OutOfBounds, api.TooLarge:
		return ExitRefused
	case api.Conflict, api.Owned, api.Stale, api.TooSoon, api.TooMany:
		return ExitConflict
	case api.Closed:
		return ExitUnreachable
	default:
		return ExitFailure
	}
}

// explained makes the client's errors read well in a terminal, with what to do.
func explained(err error) error {
	p, ok := errors.AsType[*api.Problem](err)
	if !ok || errors.Is(err, errors.ErrUnsupported) {
		text := reading.Failure(err)
		if errors.Is(err, client.ErrUnreachable) {
			text += hint(adviseUnreachable(err))
		}
		return &wordedError{text, err}
	}
	detail := p.Detail
	var faults []string
	for _, f := range p.Faults {
		if !strings.Contains(p.Detail, f.Bound) { // else it has been said
			faults = append(faults, strings.TrimSpace(strings.TrimPrefix(f.Field, "settings.")+" "+f.Value)+": "+f.Bound)
		}
	}
	if len(faults) > 0 && p.Status == http.StatusBadRequest { // what is malformed says it all
		detail, faults = faults[0], faults[1:]
	}
	lines := append([]string{strings.Replace(err.Error(), p.Error(), detail, 1)}, faults...)
	return &wordedError{strings.Join(lines, hintMark) + hint(advise(p)), err}
}

const hintMark = "\n  " // begins a further line of an error

func hint(text string) string {
	if text == "" {
		return ""
	}
	return hintMark + text
}

// adviseUnreachable says what to look at if no answer came. After a failed handshake, something does run there.
func adviseUnreachable(err error) string {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "the server's certificate must be valid for the host in --server, and from an authority in --ca-file"
	}
	if errors.Is(err, http.ErrSchemeMismatch) {
		return "that server has no TLS: its address would begin with http://"
	}
	// The alerts of crypto/tls have no exported type. TLS 1.2 has none of its own for a missing certificate.
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		if alert := op.Error(); strings.Contains(alert, "certificate") || strings.Contains(alert, "handshake failure") {
			return "the server may want a --cert-file that has not expired, from an authority that it trusts"
		}
	}
	return "is the program running, and is that its address? See --server"
}

// advise says what helps against a problem, if it is not clear from its text.
func advise(p *api.Problem) string {
	switch p.Reason {
	case api.Invalid:
		return adviseSettings(p.Faults)
	case api.NotFound:
		if strings.HasPrefix(p.Detail, "there is no stage") {
			return "sedactl get lists the stages"
		}
	case api.Unauthorized:
		return "give a token with --token-file, or a certificate with --cert-file and --key-file"
	case api.Owned:
		return ownedHint(p.Owner)
	case api.TooSoon, api.TooMany:
		if d, err := time.ParseDuration(p.RetryWait); err == nil {
			return "try again in " + max(d, (d+time.Second-1).Truncate(time.Second)).String() // the sum may overflow
		}
	case api.Conflict:
		if strings.Contains(p.Detail, "as holder") {
			return "name it with --holder"
		}
	case api.Stale:
		return "somebody changed the settings meanwhile; look at them and try again"
	default:
	}
	return ""
}

// adviseSettings says where the settings are listed of which one was misnamed, or how automatic shards are written.
func adviseSettings(faults []api.Fault) string {
	for _, f := range faults {
		if _, resource, ok := strings.Cut(f.Bound, "is no setting of "); ok {
			return "sedactl get " + strings.TrimPrefix(resource, "stages/") + " lists them"
		}
		if f.Field == "settings.shards" && f.Value == `"auto"` {
			return "shards=-1 is one for each processor"
		}
	}
	return ""
}

// errUnchanged is said where that is sure.
var errUnchanged = errors.New("nothing was changed")

// inDoubt says that a change may have been made although no answer came.
func inDoubt(cmd *cobra.Command, f *failure) string {
	cutShort := cmd.Name() == "redrive" && shutsDown(f.err) // some letters may have gone before
	if cmd.Flags().Lookup("reason") == nil || errors.Is(f.err, errUnchanged) || !unanswered(f.err) && !cutShort {
		return ""
	}
	if dry := cmd.Flags().Lookup("dry-run"); dry != nil && dry.Value.String() == "true" {
		return ""
	}
	return hint("it may have been done all the same; sedactl history tells, unless it comes from a restarted program or another replica")
}

// unanswered says whether a request may have arrived of which no answer was seen.
// One that never left this machine has not.
func unanswered(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && (op.Op == "dial" || op.Op == "proxyconnect") {
		return false
	}
	if errors.Is(err, client.ErrNotSent) {
		return false
	}
	return codeOf(err) == ExitUnreachable && !shutsDown(err) || codeOf(err) == ExitCut
}

// shutsDown says whether err is the answer of a bus that has begun to shut down.
func shutsDown(err error) bool {
	p, ok := errors.AsType[*api.Problem](err)
	return ok && p.Reason == api.Closed
}

// wordedError is an error with another text.
type wordedError struct {
	text string
	err  error
}

func (e *wordedError) Error() string { return e.text }
func (e *wordedError) Unwrap() error { return e.err }

// ownedHint says how to get at a setting that somebody else owns.
func ownedHint(o *api.Owner) string {
	switch {
	case o == nil:
		return "sedactl get RESOURCE shows who owns it"
	case o.Kind == "lease":
		return "that is a controller; a person takes the setting over for a while with --hold 30m"
	}
	return fmt.Sprintf("a person holds it: ask them, or wait; to end the hold for them, set it with --actor %q and neither --hold nor --lease", o.Actor)
}
