package bus_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

var errPolicy = errors.New("the policy is broken")

// brokenAdmit and brokenDone are policies that panic in one method.
type (
	brokenAdmit struct{ shedder.Passive }
	brokenDone  struct{ shedder.Passive }
)

func (brokenAdmit) Admit(*shedder.Request) shedder.Verdict { panic(errPolicy) }
func (brokenDone) Admit(*shedder.Request) shedder.Verdict  { return shedder.Verdict{} }
func (brokenDone) Done(*shedder.Done)                      { panic(errPolicy) }

func stageWithPolicy(t *testing.T, b *bus.Bus, p shedder.Policy) *bus.Stage {
	t.Helper()
	s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: shell(t, p)}, acknowledge)
	bustest.Start(t, b)
	return s
}

// A policy that panics sheds nothing, and its author has to learn where it breaks.
func TestPanicOfAPolicyReachesTheLogAndTheHook(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		for method, policy := range map[string]shedder.Policy{"brokenAdmit.Admit": brokenAdmit{}, "brokenDone.Done": brokenDone{}} {
			var log logBuffer
			told := make(chan bus.PanicInfo, 8)
			c := bus.Config{Shards: shards, Logger: log.logger(), Hooks: bus.Hooks{Panic: func(p bus.PanicInfo) { told <- p }}}
			bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
				s := stageWithPolicy(t, b, policy)
				for range 2 {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
					synctest.Wait()
					require.Len(t, told, 1)
					p := <-told
					require.Equal(t, "s shedder", p.Stage+" "+p.Where)
					require.Equal(t, errPolicy, p.Err.Value)
					require.Contains(t, string(p.Err.Stack), method)
				}
				require.Contains(t, log.String(), errPolicy.Error())
				require.Contains(t, log.String(), method)
				require.Zero(t, bustest.Drain(t, b).Stats.Panics, "the shedder counts them")
			})
		}
	})
}

func TestNoWorkWaitsForTheReportOfAPolicysPanic(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		synctest.Test(t, func(t *testing.T) {
			const n = 100
			hook := make(chan struct{})
			b := bustest.New(t, bus.Config{Shards: shards, Hooks: bus.Hooks{Panic: func(bus.PanicInfo) { hook <- struct{}{} }}})
			s := stageWithPolicy(t, b, brokenAdmit{})
			for range n {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			}
			require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
			require.EqualValues(t, n, s.ShedderState().Panics)
			<-hook // a second call would never return, and the bubble would say so
		})
	})
}
