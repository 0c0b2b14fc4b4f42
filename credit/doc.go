// Package credit admits work in advance. A stage grants each producer a limited number of
// credits, and the producer spends one for each unit of work. So it knows whether there is room
// before it creates the work.
//
// Producers wait at a [Gate], with or without the bus:
//
//	g, err := credit.NewGate(credit.GateConfig{Size: credit.Sizing{Workers: 16, Capacity: cap(queue)}})
//	...
//	p, err := g.Producer(credit.AccountConfig{})
//	...
//	if err := p.Use(ctx); err != nil {
//		return err // there was no credit before ctx ended
//	}
//	queue <- job // there is room
//	...
//	g.Done(1, took) // by the worker, also of a job that failed or panicked
//
// Guarantees:
//
//   - Every granted credit is in exactly one state: spent, returned, expired, or outstanding
//     (held by a producer).
//   - The credits that are out, including spent ones whose work has not ended, do not exceed
//     the window. After the window is lowered, they do not exceed the number that was out then:
//     none are taken back, but nothing is granted until enough have come back.
//   - A call gets all the credits that it asks for or none, so two calls that ask for the whole
//     window cannot deadlock.
//   - Producers get credits in proportion to their weight, and no more than they ask for. The
//     highest class goes first, except for the minimum shares. The calls of one producer are
//     served in order. Weights and classes apply to calls that wait: producers that only poll
//     with [Producer.TryUse] or [Producer.TryAcquire] are served as they come. If many credits
//     come back at once, as from a worker that ends a batch, a waiting [Producer.Use] has a
//     claim to only one of them. The rest go to whoever asks first. That is mostly the producer
//     whose turn it was, but the shares may be far from what is due. To keep its share then, a
//     producer should acquire that many.
//   - A producer that stops while holding credits delays the others by at most one lease, and
//     one that is closed not at all. The garbage collection of a forgotten producer wakes
//     nobody: its credits go back when the gate next looks for some.
//
// [Ledger] is the sequential core: it tracks who holds how many credits, who is next, and when
// unused credits expire. [Sizer] computes the size of the window. Neither has a goroutine,
// clock or lock, and both take the time as an argument. A stage of the bus keeps them under its
// own lock.
package credit
