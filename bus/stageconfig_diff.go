package bus

import (
	"fmt"
	"slices"

	"github.com/sedabus/seda/shedder"
)

// diff is the settings in which two configurations differ.
type diff struct {
	fields []string
	texts  []string // with the values of the one in force, and of the other
}

func (d *diff) add(differ bool, field, verb string, have, want any) {
	if differ {
		d.fields = append(d.fields, field)
		d.texts = append(d.texts, fmt.Sprintf("%s is "+verb+", not "+verb, field, have, want))
	}
}

// frozenDiff is that of the settings that cannot change while a stage lives.
func frozenDiff(a, b *StageConfig) (d diff) {
	d.add(a.Delivery != b.Delivery, "Delivery", "%v", a.Delivery, b.Delivery)
	d.add(a.Order != b.Order, "Order", "%v", a.Order, b.Order)
	d.add(!slices.Equal(a.Classes, b.Classes), "Classes", "%+v", a.Classes, b.Classes)
	d.add(a.NoHandler != b.NoHandler && a.Pull == b.Pull, "NoHandler", "%v", a.NoHandler, b.NoHandler) // else it follows from that
	d.add(a.DeadLetterTo != b.DeadLetterTo, "DeadLetterTo", "%q", a.DeadLetterTo, b.DeadLetterTo)
	d.add(a.Accepts != b.Accepts, "Accepts", "%v", a.Accepts, b.Accepts)
	d.add(a.DedupWindow != b.DedupWindow, "DedupWindow", "%v", a.DedupWindow, b.DedupWindow)
	d.add(a.Pull != b.Pull, "Pull", "%v", a.Pull, b.Pull)
	d.add(a.Blocking != b.Blocking, "Blocking", "%v", a.Blocking, b.Blocking)
	d.add(a.Spread != b.Spread, "Spread", "%v", a.Spread, b.Spread)
	d.add(a.ExactTiming != b.ExactTiming, "ExactTiming", "%v", a.ExactTiming, b.ExactTiming)
	d.add(a.Shedder != b.Shedder, "Shedder", "%v", addressOf(a.Shedder), addressOf(b.Shedder))
	d.add(a.ShedInside != b.ShedInside, "ShedInside", "%v", a.ShedInside, b.ShedInside)
	return d
}

// liveDiff is that of the others.
func liveDiff(a, b *StageConfig) (d diff) {
	d.add(a.Capacity != b.Capacity, "Capacity", "%v", a.Capacity, b.Capacity)
	d.add(a.Concurrency != b.Concurrency, "Concurrency", "%v", a.Concurrency, b.Concurrency)
	d.add(a.Batch != b.Batch, "Batch", "%v", a.Batch, b.Batch)
	d.add(a.EgressCap != b.EgressCap, "EgressCap", "%v", a.EgressCap, b.EgressCap)
	d.add(a.Full != b.Full, "Full", "%v", a.Full, b.Full)
	d.add(a.Credit != b.Credit, "Credit", "%+v", a.Credit, b.Credit)
	d.add(a.Retry != b.Retry, "Retry", "%+v", a.Retry, b.Retry)
	d.add(a.HopTimeout != b.HopTimeout, "HopTimeout", "%v", a.HopTimeout, b.HopTimeout)
	d.add(a.HandlerTimeout != b.HandlerTimeout, "HandlerTimeout", "%v", a.HandlerTimeout, b.HandlerTimeout)
	d.add(a.MaxWaiters != b.MaxWaiters, "MaxWaiters", "%v", a.MaxWaiters, b.MaxWaiters)
	d.add(a.MaxOutstanding != b.MaxOutstanding && a.Pull == b.Pull, "MaxOutstanding", "%v", a.MaxOutstanding, b.MaxOutstanding)
	d.add(a.Lease != b.Lease, "Lease", "%v", a.Lease, b.Lease)
	return d
}

// addressOf tells shedders apart without reading what they guard.
func addressOf(s *shedder.Shedder) string {
	if s == nil {
		return "<nil>"
	}
	return fmt.Sprintf("%p", s)
}
