// Package shedder decides whether a stage admits new work, so that a service stays useful under
// any overload. It decides "at the door": when the work is offered, before it is accepted.
//
// A [Policy] makes the decisions. It is sequential, takes the time as an argument, and has no
// goroutine, clock or lock. [Adaptive] is the default and needs no configuration. A [Shedder]
// wraps a policy for concurrent use. It adds the mode, guard rails, the kill switch and
// counters, and recovers if the policy panics.
//
// The bus gives each stage a Shedder and asks it about every new itinerary. Without the bus,
// call [Shedder.Allow] for each unit of work. It either refuses, or returns a [Promise] that
// you settle when the work ends:
//
//	s, err := shedder.New(shedder.Config{Concurrency: 16})
//	...
//	p, err := s.Allow()
//	if err != nil {
//		return err // matches ErrShed
//	}
//	err = work()
//	p.Done(err)
//
// [Shedder.Acquire] also makes the caller wait until one of Config.Concurrency places is free.
package shedder
