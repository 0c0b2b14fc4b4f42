package bus_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// oddOnes returns envelopes that are mostly plain, with their numbers as payloads.
func oddOnes(keys bool) []bus.Envelope {
	es := make([]bus.Envelope, 300)
	for i := range es {
		if es[i].Payload = i; keys {
			es[i].Key = strconv.Itoa(i % 3)
		}
	}
	es[10].SetDeadline(time.Now().Add(time.Hour))
	es[11].Headers = []bus.Header{{Name: "h", Value: "v"}}
	es[12].Slip = bus.Via("next")
	es[13].Meta = &bus.Meta{Class: "high"}
	es[20].Payload = "of another type"
	es[40].SetDeadline(time.Now().Add(-time.Second))
	es[60].Slip = bus.Via("")
	es[70].Meta = &bus.Meta{Idempotency: "twice"}
	es[80].Meta = es[70].Meta
	return es
}

// batchOutcome is what has become of them.
type batchOutcome struct {
	asked   uint64 // of the shedder
	refused []reason.Reason
	handled map[string][]string // by stage and key
}

// intoBusyStage lets publish give oddOnes to a stage of quick handlers, which are at work and make no room meanwhile.
func intoBusyStage(t *testing.T, shards int, c bus.StageConfig, publish func(context.Context, *bus.Stage, []bus.Envelope, []error)) batchOutcome {
	t.Helper()
	out := batchOutcome{handled: map[string][]string{}}
	bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
		const warm, stop = -1, -2
		var mu sync.Mutex
		note := func(stage string) bus.Handler {
			return func(_ context.Context, e *bus.Envelope) error {
				if time.Sleep(quickCall); e.Payload == stop {
					time.Sleep(time.Second)
				}
				mu.Lock()
				defer mu.Unlock()
				_, timed := e.Deadline()
				out.handled[stage+e.Key] = append(out.handled[stage+e.Key], fmt.Sprint(e.Payload, e.Headers, timed, e.Attempt()))
				return nil
			}
		}
		if c.Concurrency = 1; c.Shedder != nil { // each stage needs its own
			c.Shedder = must(shedder.New(shedder.Config{}))
		}
		s := bustest.Stage(t, b, "s", c, note("s"))
		bustest.Stage(t, b, "next", bus.StageConfig{}, note("next"))
		bustest.Start(t, b)
		for _, payload := range []int{warm, warm, stop} {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: payload}))
			time.Sleep(time.Microsecond)
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Microsecond)
		defer cancel()
		es := oddOnes(c.Order == bus.ByKey)
		verdicts := slices.Repeat([]error{&bus.RejectedError{Reason: reason.Closed}}, len(es)) // of an earlier use
		publish(ctx, s, es, verdicts)
		out.refused = make([]reason.Reason, len(es))
		for i, err := range verdicts {
			if e, ok := errors.AsType[*bus.RejectedError](err); ok {
				out.refused[i] = e.Reason
			}
		}
		time.Sleep(time.Minute)
		out.asked = s.ShedderState().Asked
	})
	return out
}

func TestABatchDoesWhatPublishWouldForEach(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"room for all": {},
		"block":        {Capacity: 150},
		"reject":       {Capacity: 150, Full: bus.Reject},
		"drop oldest":  {Capacity: 150, Full: bus.DropOldest},
		"credit":       {Full: bus.Credit, Credit: bus.CreditConfig{Window: 150}},
		"typed":        {Accepts: bus.TypeOf[int]()},
		"dedup":        {DedupWindow: 10},
		"shedder":      {Shedder: new(shedder.Shedder)},
		"by key":       {Order: bus.ByKey},
		"classes":      {Classes: []bus.Class{{Name: "high"}, {Name: "low"}}},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				accepted := 0
				want := intoBusyStage(t, shards, c, func(ctx context.Context, s *bus.Stage, es []bus.Envelope, verdicts []error) {
					for i := range es {
						if verdicts[i] = s.Publish(ctx, &es[i]); verdicts[i] == nil {
							accepted++
						}
					}
				})
				for name, form := range batchForms {
					n := 0
					require.Equal(t, want, intoBusyStage(t, shards, c, func(ctx context.Context, s *bus.Stage, es []bus.Envelope, verdicts []error) {
						n = form(ctx, s, es, verdicts)
					}), name)
					require.Equal(t, accepted, n, name)
				}
			})
		}
	}
}
