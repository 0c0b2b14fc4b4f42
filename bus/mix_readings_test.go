package bus_test

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/bus"
)

// watch reads all stages, as a scraper does, until stop is called. Each reading must make
// sense in itself and after the one before, whatever overtakes it.
func (m *mix) watch() (stop func()) {
	var over atomic.Bool
	var reader sync.WaitGroup
	reader.Go(func() {
		last := map[*bus.Stage]*mixReading{}
		for !over.Load() {
			for _, s := range m.b.Stages() {
				now := &mixReading{}
				s.ReadStats(&now.Stats)
				s.ReadCredit(&now.Credit)
				if fault := now.fault(last[s]); fault != "" {
					m.books.faultf("a reading of %s: %s", s.Name(), fault)
					return
				}
				last[s] = now
			}
			m.wait(time.Millisecond / 4)
		}
	})
	return func() {
		over.Store(true)
		reader.Wait()
	}
}

type mixReading struct {
	Stats  bus.StageStats
	Credit bus.CreditState
}

// fault says what is wrong with r, if anything. before may be nil.
func (r *mixReading) fault(before *mixReading) string {
	s, c := &r.Stats, &r.Credit
	for name, of := range map[string][2]int{
		"Delayed, Parked and BehindKeys of Depth": {s.Delayed + s.Parked + s.BehindKeys, s.Depth},
		"Postponed of Delayed":                    {s.Postponed, s.Delayed},
		"Holding of Lagging":                      {s.Holding, s.Lagging},
		"Stuck of InFlight":                       {s.Stuck, s.InFlight},
		"Spare of Executors":                      {s.Spare, s.Executors},
		"Depth of MaxDepth":                       {s.Depth, s.MaxDepth},
		"InFlight of MaxInFlight":                 {s.InFlight, s.MaxInFlight},
		"Free of Window":                          {c.Free, c.Window},
	} {
		if of[0] < 0 || of[0] > of[1] {
			return fmt.Sprintf("%s: %d of %d", name, of[0], of[1])
		}
	}
	if c.Granted != c.Spent+c.Returned+c.Expired+uint64(c.InHand) {
		return fmt.Sprintf("the credits do not balance: %+v", *c)
	}
	if before == nil {
		return ""
	}
	if s.MaxDepth < before.Stats.MaxDepth || s.MaxInFlight < before.Stats.MaxInFlight {
		return fmt.Sprintf("the marks have fallen from %d and %d to %d and %d", before.Stats.MaxDepth, before.Stats.MaxInFlight, s.MaxDepth, s.MaxInFlight)
	}
	return fallen("", reflect.ValueOf(before.Stats), reflect.ValueOf(*s)) // the credits begin anew with the policy
}

// fallen names the first counter that is lower now.
func fallen(name string, before, now reflect.Value) (text string) {
	switch now.Kind() { //nolint:exhaustive // no other kind has counters
	case reflect.Uint64:
		if now.Uint() < before.Uint() {
			return fmt.Sprintf("%s has fallen from %d to %d", name, before.Uint(), now.Uint())
		}
	case reflect.Array:
		for i := 0; i < now.Len() && text == ""; i++ {
			text = fallen(fmt.Sprintf("%s[%d]", name, i), before.Index(i), now.Index(i))
		}
	case reflect.Struct:
		for i := 0; i < now.NumField() && text == ""; i++ {
			if f := now.Type().Field(i); f.IsExported() && f.Name != "Pending" {
				text = fallen(name+"."+f.Name, before.Field(i), now.Field(i))
			}
		}
	}
	return text
}
