// Package api holds the wire types of the tuning API, version 1: plain structs
// with JSON tags that a server, a client and tools share. It imports the
// standard library only.
//
// Names are in snake_case. Durations are Go duration strings such as "1m30s";
// rates are per second; times are RFC 3339 in UTC. No number is ever NaN or
// infinite: an unknown value is 0. Clients must ignore unknown fields in a
// response; the server refuses unknown fields in a write.
package api

import (
	"encoding/json"
	"time"
)

// Media types.
const (
	TypeJSON    = "application/json"
	TypePatch   = "application/merge-patch+json"
	TypeProblem = "application/problem+json"
	TypeEvents  = "text/event-stream"
)

// Headers with which a client resumes an interrupted event stream.
const (
	// HeaderStart identifies one run of the program, in the answer to every read below /v1. Each run numbers its
	// changes, dead letters and work in flight from 1. A client sends it back with Last-Event-ID, and gets the whole
	// history if the program has restarted. A write that has it is refused by any other run, with [Conflict] and that
	// run's own HeaderStart. A read that has it is answered by any run, but another one may then close the connection.
	HeaderStart = "Seda-Start"
	// HeaderAfter is the id of the change after which the stream begins.
	HeaderAfter = "Seda-After"
)

// Reason says why a request was refused. Values are stable.
type Reason string

// Values of [Problem].Reason, with their HTTP status codes.
const (
	Invalid      Reason = "invalid"       // 400, 422: malformed, or a value out of the bus's bounds
	Unauthorized Reason = "unauthorized"  // 401: no valid token
	Forbidden    Reason = "forbidden"     // 403: the role, the Host or the Origin does not allow it
	NotFound     Reason = "not_found"     // 404: no such stage, letter or route
	Method       Reason = "method"        // 405
	Conflict     Reason = "conflict"      // 409: the change is not possible in the current state
	Owned        Reason = "owned"         // 409: another actor owns the setting; see Problem.Owner
	Stale        Reason = "stale"         // 412: If-Match names another version
	TooLarge     Reason = "too_large"     // 413
	MediaType    Reason = "media_type"    // 415
	OutOfBounds  Reason = "out_of_bounds" // 422: outside the bounds set by the embedding program
	TooSoon      Reason = "too_soon"      // 429: within the minimum interval between changes
	TooMany      Reason = "too_many"      // 429: over the rate limit for writes, or too many event streams
	NotStarted   Reason = "not_started"   // 503: the bus has not been started
	Closed       Reason = "closed"        // 503: the bus is shutting down or is closed
)

// Fault describes one invalid field of a request: its value, and the bound that it violates.
type Fault struct {
	Field string `json:"field"`
	Value string `json:"value,omitempty"`
	Bound string `json:"bound"`
}

// Problem is the body of every error response, as defined by RFC 9457.
type Problem struct { //nolint:errname // the name of RFC 9457
	Type      string  `json:"type"` // "about:blank"
	Title     string  `json:"title"`
	Status    int     `json:"status"`
	Detail    string  `json:"detail"`
	Reason    Reason  `json:"reason"`
	Faults    []Fault `json:"faults,omitempty"`
	Owner     *Owner  `json:"owner,omitempty"`      // set if the reason is "owned"
	RetryWait string  `json:"retry_wait,omitempty"` // a duration; the Retry-After header has it in whole seconds
}

// Error returns the reason and the detail.
func (p *Problem) Error() string { return string(p.Reason) + ": " + p.Detail }

// Owner says which actor owns a setting, and for how long.
type Owner struct {
	Actor    string `json:"actor"`
	Kind     string `json:"kind"`      // "lease" or "hold"
	Left     string `json:"left"`      // the remaining duration
	OnExpiry string `json:"on_expiry"` // "keep" or "revert"
}

// Setting is one tunable value, with its bounds and its owner.
type Setting struct {
	Value    json.RawMessage `json:"value"`
	Baseline json.RawMessage `json:"baseline"` // the value set by the embedding program, which null and "revert" restore
	Unit     string          `json:"unit,omitempty"`
	Zero     string          `json:"zero,omitempty"`         // the special meaning of 0, such as "no limit", if it has one
	Options  []string        `json:"options,omitempty"`      // the allowed values, if they are names
	Min      *float64        `json:"min,omitempty"`          // in seconds for a duration
	Max      *float64        `json:"max,omitempty"`          // in seconds for a duration
	MaxStep  *float64        `json:"max_step,omitempty"`     // the largest change by one write; in seconds for a duration
	Interval string          `json:"min_interval,omitempty"` // the minimum duration between two changes
	Note     string          `json:"note,omitempty"`         // an explanation, for example of why another value is in effect
	Owner    *Owner          `json:"owner,omitempty"`
}

// Resource holds the settings of a bus, a stage, or a stage's credit or shedder. Version, in
// quotes, is also the ETag.
type Resource struct {
	Resource string             `json:"resource"` // such as "bus", "stages/parse", "stages/parse/credit"
	Version  uint64             `json:"version"`
	Settings map[string]Setting `json:"settings"`
}

// Write is the body of a PATCH request, which is applied completely or not at all. Settings is
// a merge patch: settings that are not named keep their values, and null restores the
// baseline.
type Write struct {
	Actor    string                     `json:"actor"`  // required, 1 to 128 bytes
	Reason   string                     `json:"reason"` // required, 1 to 512 bytes
	Settings map[string]json.RawMessage `json:"settings"`
	// Lease makes Actor the owner of the settings for that duration, from 1s to 24h. Writing again
	// renews it.
	Lease string `json:"lease,omitempty"`
	// Hold is a lease for a person. It takes a setting over from a controller's lease, and no
	// other actor can take it over.
	Hold string `json:"hold,omitempty"`
	// OnExpiry is "keep" or "revert". The default is "revert" for a shedder's mode and the kill
	// switch, and "keep" for all other settings.
	OnExpiry string `json:"on_expiry,omitempty"`
	DryRun   bool   `json:"dry_run,omitempty"` // validate the write, but change nothing
}

// Written is the response to a Write. The changes are in effect when it is sent.
type Written struct {
	Resource string   `json:"resource"`
	Version  uint64   `json:"version"`
	DryRun   bool     `json:"dry_run"`
	Changes  []Change `json:"changes"`

	// Owners lists the written settings that had or now have an owner, even if no value changed.
	Owners []OwnerChange `json:"owners,omitempty"`
}

// OwnerChange is a lease or hold on one setting that a write took, renewed or ended.
type OwnerChange struct {
	Setting string `json:"setting"`
	From    *Owner `json:"from,omitempty"` // omitted if the setting had no owner
	To      *Owner `json:"to,omitempty"`   // omitted if the setting has no owner now
}

// Change is one setting that a write changed.
type Change struct {
	Setting string          `json:"setting"`
	From    json.RawMessage `json:"from"`
	To      json.RawMessage `json:"to"`
	Note    string          `json:"note,omitempty"` // an explanation, for example of why another value is in effect
}

// Entry is one entry in the history of changes.
type Entry struct {
	Seq      uint64    `json:"seq"` // increases by 1 with each entry
	At       time.Time `json:"at"`
	Actor    string    `json:"actor"`
	Identity string    `json:"identity,omitempty"` // the name of the credential
	// Action is "set", "refused" (because of another actor's lease), "expired", "pause",
	// "suspend", "resume", "redrive", "purge" or "cancel".
	Action   string   `json:"action"`
	Resource string   `json:"resource"`
	Reason   string   `json:"reason"`
	Changes  []Change `json:"changes,omitempty"`
	// Detail is text for people: which dead letters a redrive or purge affected and how many,
	// which leases and holds began or ended, or what will end a pause or suspension.
	Detail string `json:"detail,omitempty"`
}

// History is a page of the history, oldest first.
type History struct {
	Entries []Entry `json:"entries"`
	Latest  uint64  `json:"latest"` // the seq of the newest entry, even if it is not on this page
	Lost    uint64  `json:"lost"`   // how many old entries have been overwritten
}

// HoldRequest is the body of a pause, suspend or resume request.
type HoldRequest struct {
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	// For ends the hold after that duration. If it is empty, the hold lasts until a resume.
	For string `json:"for,omitempty"`
	// Lease replaces For for controllers, and is from 1s to 24h. A controller renews it by
	// repeating the request; OnExpiry says what happens if it does not.
	Lease    string `json:"lease,omitempty"`
	OnExpiry string `json:"on_expiry,omitempty"` // "revert" (default) ends the hold; "keep" leaves it until a resume
	// Holder is the actor whose hold a resume lifts. The default is Actor.
	Holder string `json:"holder,omitempty"`
}

// Hold keeps admission paused or a stage suspended.
type Hold struct {
	By    string     `json:"by"`
	Why   string     `json:"why"`
	Since time.Time  `json:"since"`
	Until *time.Time `json:"until,omitempty"`
}
