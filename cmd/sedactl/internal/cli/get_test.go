package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
)

func TestGetTellsOfShardsOnlyWhereThereAreSome(t *testing.T) {
	t.Parallel()
	texts := func(lines []table.Line) (out []string) {
		for _, l := range lines {
			out = append(out, l.String())
		}
		return out
	}
	since := time.Date(2030, 1, 2, 3, 4, 5, 0, time.Local)
	require.Contains(t, texts(busLines(&api.Bus{Shards: 8, Stalled: []api.Stall{{Shard: 3, Stage: "pay", Since: since}}})),
		"shard 3 is held up by a handler of pay since 03:04:05")
	require.Equal(t, []string{"of the work of late shard 0 does 53%, the busiest; one key makes 41%"}, texts(heatLines(&api.Heat{ShardShare: .53, KeyShare: .41})))
	require.Equal(t, []string{"of the work of late shard 2 does 13%, the busiest"}, texts(heatLines(&api.Heat{Shard: 2, ShardShare: .13})))
	require.Empty(t, heatLines(&api.Heat{}), "it has done nothing")
	require.Empty(t, heatLines(nil))
	require.Len(t, busLines(&api.Bus{}), 2, "the account and an empty line")
}

// TestTroubleIsSaidBelowTheTable: what is rare has no column, and is what somebody
// looks for who was woken up.
func TestTroubleIsSaidBelowTheTable(t *testing.T) {
	t.Parallel()
	said := func(s api.Stage) (out []string) {
		s.Name = "parse"
		for _, l := range stageLines([]api.Stage{s})[2:] {
			out = append(out, l.String())
		}
		return out
	}
	require.Empty(t, said(api.Stage{OldestWait: "4.9s"}))
	require.Equal(t, []string{
		"parse: 4 of its handlers are over their time limit and not back; sedactl inflight parse lists them",
		"parse: 1,200 done here have no room in the next stage (parked); sedactl advice shows which stage is too busy",
		"parse: 3 publishers wait for room",
		"parse: the oldest has waited for 9.07s",
	}, said(api.Stage{Stuck: 4, Parked: 1200, Waiters: 3, OldestWait: "9.07s"}))
}

// Its bound would read as a thousand handlers that are idle.
func TestAPullStageIsListedWithoutAConcurrency(t *testing.T) {
	t.Parallel()
	row := stageLines([]api.Stage{{Name: "out", Capacity: 50, InFlight: 2, Concurrency: 1024, Pull: true}})[1]
	require.Regexp(t, `^out +0 +50 +2 +pulled `, row.String())
}
