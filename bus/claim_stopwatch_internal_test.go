package bus

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The wait is only pretended: no virtual time passes while a goroutine waits for a processor.
func TestAWaitForAProcessorDoesNotMakeAStageSlow(t *testing.T) {
	const wait, quick = 10 * slowHandler, 40 * time.Nanosecond
	for name, tc := range map[string]struct {
		call   time.Duration
		meddle func(*executor)
		slow   bool
	}{
		"quick calls":                    {call: quick},
		"slow calls":                     {call: slowHandler, slow: true},
		"quick calls before a slow hook": {call: quick, slow: true, meddle: func(ex *executor) { ex.c.Items[0].Slip = Via("nowhere") }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := New(Config{Hooks: Hooks{DeadLetter: func(LetterInfo) { time.Sleep(slowHandler) }}})
				require.NoError(t, err)
				s, err := b.Stage("s", StageConfig{Concurrency: 2})
				require.NoError(t, err)
				require.NoError(t, s.Handle(Typed(func(_ context.Context, d time.Duration, _ *Envelope) error {
					time.Sleep(d)
					return nil
				})))
				require.NoError(t, b.Start())
				require.NoError(t, s.TryPublish(&Envelope{Payload: 3 * wait})) // another one is at work
				synctest.Wait()

				s.mu.Lock()
				s.free.Add(-1)
				s.admitLocked(&Envelope{Payload: tc.call}, nil, b.clock.Tick())
				ex := s.unlockWithClaim(b.clock.Tick())
				if tc.meddle != nil {
					tc.meddle(ex)
				}
				time.Sleep(wait)
				ex.launch()
				time.Sleep(wait)
				var st StageStats
				slow := s.slow.Load()
				s.ReadStats(&st)

				report, err := b.Shutdown(t.Context())
				require.NoError(t, err)
				require.NoError(t, report.Stats.Check())
				require.Equal(t, tc.slow, slow)
				require.GreaterOrEqual(t, st.Service.Max(), wait, "the executor was taken for so long")
			})
		})
	}
}

func TestAStopwatchRunsInABusyStageThatNothingElseLimits(t *testing.T) {
	for name, limit := range map[string]func(*executor){
		"":          func(*executor) {},
		"all alone": func(ex *executor) { ex.stage.mu.active = 1 },
		"a backlog": func(ex *executor) { ex.stage.mu.active, ex.stage.mu.laned = 1, 1 },
		"a journal": func(ex *executor) { ex.stage.bus.cfg.Journal = struct{ Journal }{} },
		"callbacks": func(ex *executor) { ex.crowds = true },
	} {
		ex := &executor{stage: &Stage{bus: &Bus{}, mu: stageMu{active: 2}}, size: 1}
		limit(ex)
		ex.setStopwatchLocked()
		require.Equal(t, name == "" || name == "a backlog", ex.stopwatch.on, name)
	}
}

// briefStage is a stage of that width whose handlers take 1 µs, and are known to.
func briefStage(t *testing.T, width int) (*Bus, *Stage) {
	t.Helper()
	b, err := New(Config{})
	require.NoError(t, err)
	s, err := b.Stage("s", StageConfig{Concurrency: width})
	require.NoError(t, err)
	require.NoError(t, s.Handle(func(context.Context, *Envelope) error {
		time.Sleep(time.Microsecond)
		return nil
	}))
	require.NoError(t, b.Start())
	for range 1000 {
		require.NoError(t, s.TryPublish(&Envelope{}))
	}
	time.Sleep(time.Second)
	return b, s
}

// enterLocked enters n envelopes and starts nothing. par may lead to a lane.
func enterLocked(s *Stage, n int, par *parent) {
	for range n {
		s.free.Add(-1)
		s.admitLocked(&Envelope{}, par, s.bus.clock.Tick())
	}
}

func requireDrains(t *testing.T, b *Bus) {
	t.Helper()
	report, err := b.Shutdown(t.Context())
	require.NoError(t, err)
	require.NoError(t, report.Stats.Check())
	require.Equal(t, report.Stats.Accepted, report.Stats.Completed)
}

func TestClaimsAreNotSharedBelowTheirOverhead(t *testing.T) {
	for overhead, want := range map[time.Duration]int{0: 2, 550 * time.Nanosecond: 5, time.Second: 20} {
		synctest.Test(t, func(t *testing.T) {
			b, s := briefStage(t, 8)
			s.mu.Lock()
			for range 200 {
				s.mu.timed.note(time.Microsecond, overhead)
			}
			enterLocked(s, 16, nil)
			s.mu.active += 8
			share := s.shareLocked()
			s.mu.per = 0
			unknown := s.shareLocked()
			s.mu.active -= 8
			s.unlockAndStart()
			requireDrains(t, b)
			require.Equal(t, want, share, "with an overhead of %v", overhead)
			require.Equal(t, 2, unknown, "while the service time is not known")
		})
	}
}

func TestAFastStageStartsNoCrowdOfExecutorsThatWaitForAProcessor(t *testing.T) {
	const width = 64
	synctest.Test(t, func(t *testing.T) {
		b, s := briefStage(t, width)
		s.mu.Lock()
		enterLocked(s, 1024, nil)
		var started []*executor
		for ex := s.wantLocked(); ex != nil; ex = s.wantLocked() {
			started = append(started, ex)
		}
		s.mu.Unlock()
		for _, ex := range started {
			ex.launch()
		}
		synctest.Wait()
		s.mu.Lock()
		atWork := s.mu.executed
		s.mu.Unlock()
		requireDrains(t, b)
		require.Len(t, started, 2)
		require.Greater(t, atWork, 2, "those that get one start others")
	})
}

func TestProducersThatLeftOneEachMakeOneClaimOfBriefHandlers(t *testing.T) {
	const producers = 16
	synctest.Test(t, func(t *testing.T) {
		b, s := briefStage(t, 1)
		var all [producers]*Producer
		for i := range all {
			all[i] = s.Producer()
			defer all[i].Close()
		}
		s.mu.Lock()
		before := s.mu.claims
		for _, p := range all {
			enterLocked(s, 1, &p.lane.par)
		}
		s.unlockAndStart()
		requireDrains(t, b)
		require.EqualValues(t, 1, s.mu.claims-before)
	})
}
