package reading

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/internal/offered"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/tune/api"
)

func TestSeconds(t *testing.T) {
	t.Parallel()
	assert.InDelta(t, 1e11, Seconds(&api.Timing{Sum: "2562047h47m16.854775807s", Seconds: 1e11}), 0, "beyond a Duration")
	assert.InDelta(t, 3, Seconds(&api.Timing{Sum: "3s", Mean: "1s", Count: 7}), 0)
	assert.InDelta(t, 7, Seconds(&api.Timing{Mean: "1s", Count: 7}), 0, "a server that does not send sums")
	assert.Zero(t, Seconds(&api.Timing{Sum: "long", Mean: "very", Count: 7}))
}

// What was refused would have been work, unless it never could have been.
func TestLoadCountsRefusedWork(t *testing.T) {
	t.Parallel()
	start := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	at := func(n uint64, refused map[string]uint64) offered.Mark {
		return Load(start.Add(time.Duration(n)*time.Second), &api.Stage{
			Entered: 100 * n, Delivered: 100 * n, InFlight: 2, Refused: refused,
			Service: api.Timing{Count: 100 * n, Sum: (time.Duration(n) * 2 * time.Second).String()},
		})
	}
	begin := at(0, nil)
	got := offered.Between(begin, at(10, nil))
	assert.InDelta(t, 100, got.Arrivals, 0.01)
	assert.InDelta(t, 2, got.Offered, 0.01, "20ms each")

	work := map[string]uint64{}
	for _, why := range []reason.Reason{reason.Shed, reason.ShedDeadline, reason.Rate, reason.NoCredit, reason.Full, reason.Newest} {
		work[why.String()] = 1000
	}
	got = offered.Between(begin, at(10, work))
	assert.InDelta(t, 700, got.Arrivals, 0.01)
	assert.InDelta(t, 14, got.Offered, 0.01)

	none := map[string]uint64{reason.Duplicate.String(): 1000, reason.Expired.String(): 1000, reason.Paused.String(): 1000}
	assert.InDelta(t, 100, offered.Between(begin, at(10, none)).Arrivals, 0.01)
	assert.Equal(t, uint64(3000), Total(none))
}

func TestLoadLeavesOutWhatWasCancelledBeforeItWasDue(t *testing.T) {
	t.Parallel()
	start := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	now := Load(start.Add(10*time.Second), &api.Stage{
		Entered: 1000, Delivered: 10, Dropped: map[string]uint64{reason.Canceled.String(): 990},
		Service: api.Timing{Count: 10, Sum: "5s"},
	})
	assert.InDelta(t, .5, offered.Between(Load(start, &api.Stage{}), now).Offered, 0.01)
}
