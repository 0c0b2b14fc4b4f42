// Package reading compares statistics of the tuning API, and has the words that several commands use for its answers.
package reading

import (
	"fmt"
	"strings"
	"time"

	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/tune/api"
)

// Seconds returns the time of all that t counts. Servers of the first releases send
// it as a duration only, or not at all; their mean is exact enough for short runs.
func Seconds(t *api.Timing) float64 {
	if t.Seconds > 0 {
		return t.Seconds
	}
	if d, err := time.ParseDuration(t.Sum); err == nil {
		return d.Seconds()
	}
	mean, err := time.ParseDuration(t.Mean)
	if err != nil {
		return 0
	}
	return mean.Seconds() * float64(t.Count)
}

// Total returns the sum over all reasons.
func Total(counts map[string]uint64) (n uint64) {
	for _, v := range counts {
		n += v
	}
	return n
}

// refusals are those of publishes that would have been work.
var refusals = []reason.Reason{reason.Shed, reason.ShedDeadline, reason.Rate, reason.NoCredit, reason.Full, reason.Newest}

// Load returns what s says of the load at that time, to be compared with another
// reading. What waits is left out: who needs it adds what it takes to catch up.
func Load(at time.Time, s *api.Stage) offered.Mark {
	m := offered.Mark{
		At: at, Arrivals: s.Entered + s.Retried, Calls: s.Delivered,
		Ended: s.Service.Count, Busy: Seconds(&s.Service), InFlight: s.InFlight, Running: s.Running, Stuck: s.Stuck, Workers: s.Concurrency,
		Behind: s.Depth > s.Delayed+s.Parked, Delayed: s.Delayed, Topic: s.Topic,
		Canceled: s.Dropped[reason.Canceled.String()],
	}
	for _, why := range refusals {
		m.Arrivals += s.Refused[why.String()]
	}
	return m
}

// WaitsForDelays is the value of [api.Stage].WaitsFor for which package api has no constant.
const WaitsForDelays = "delays"

// HeldUp says what keeps a stage from starting more, where its figures do not show that; else "".
func HeldUp(s *api.Stage) string {
	switch s.WaitsFor {
	case api.WaitsForMaxHandlers:
		return "it would start more, but for max_handlers of the bus"
	case api.WaitsForSubscribers:
		return "it waits for a subscriber that is full; sedactl advice shows which is too busy"
	case api.WaitsForDependency:
		return "its handlers are held up by something that they use, so the shedder lets fewer run"
	case api.WaitsForCredits:
		return "all credits are in handlers; its capacity or window lets no more run"
	case WaitsForDelays:
		if s.Delayed > 2*s.Postponed || s.InOrder && s.Delayed > s.Postponed {
			return "it waits for retries to become due, so that more handlers do not help; look at why calls are retried"
		}
		return "most of its room is taken by work that was published for later"
	}
	return ""
}

// Straggler tells of a call that may hang, unless the stage counts some as stuck; else it returns "".
func Straggler(s *api.Stage) string {
	age, err := time.ParseDuration(s.OldestCall)
	if err != nil || !s.Straggler || s.Stuck > 0 {
		return ""
	}
	what := "a call has run"
	if s.Pull {
		what = "a consumer has held a delivery"
	}
	return fmt.Sprintf("%s for %s, far longer than others; see sedactl inflight %s", what, age.Round(time.Second), s.Name)
}

// Unsteered says why the setting concurrency does nothing for a stage; "" if it does.
func Unsteered(s *api.Stage) string {
	switch {
	case s.Topic:
		return s.Name + " is a topic and has no handlers; its subscribers have"
	case s.InOrder:
		return s.Name + " is in order and does one at a time, whatever its concurrency"
	case s.Pull:
		return s.Name + " is pulled and has no handlers; its bound is max_outstanding"
	}
	return ""
}

// Failure puts an error of the client in the terms of the command line.
func Failure(err error) string {
	return strings.NewReplacer("client: invalid: Config.TokenFile: ", "--token-file: ", "client: invalid: ", "", "client: ", "").Replace(err.Error())
}
