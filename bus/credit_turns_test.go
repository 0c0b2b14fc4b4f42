package bus_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestTheFirstWindowIsForAllShardsThatShareTheHandlers(t *testing.T) {
	for _, shards := range []int{0, 2, 4, 8} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 16}, ack)
			bustest.Start(t, b)
			require.Equal(t, 16+64, checkCredit(t, s).Window, "%d shards", shards)
		})
	}
}

// Each producer has a shard, which sees only one of the ways; the credits are those of all.
func TestASlowBranchDoesNotTakeTheCreditsOfOtherShards(t *testing.T) {
	for _, other := range []bus.Slip{{}, bus.Via("quick")} {
		bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "s", credit(32), ack)
			bustest.Stage(t, b, "quick", bus.StageConfig{}, ack)
			bustest.Stage(t, b, "stuck", bus.StageConfig{Capacity: 4, Blocking: true}, gate.Handler(nil))
			bustest.Start(t, b)
			defer gate.Open()
			quick, slow := s.Producer(), s.Producer()
			defer quick.Close()
			defer slow.Close()
			require.NoError(t, quick.TryPublish(&bus.Envelope{Slip: other}))
			var err error
			for synctest.Wait(); err == nil; synctest.Wait() {
				err = slow.TryPublish(&bus.Envelope{Slip: bus.Via("stuck")})
			}
			var refusal *bus.RejectedError
			require.ErrorAs(t, err, &refusal)
			require.Equal(t, "stuck", refusal.At)
			require.LessOrEqual(t, checkCredit(t, s).Used, 32/4)
		})
	}
}
