// Package shard is a thread-per-core runtime. Work is split over shards by key, and each shard
// handles its items one at a time and in order, so state that belongs to a shard needs no
// locks. It can be used without the bus.
//
//	rt, err := shard.New(shard.Config[Order]{
//		Shards: len(books),
//		Handle: func(s *shard.Shard[Order], o *Order) { books[s.Index()].Enter(o) },
//	})
//	...
//	p := rt.Producer() // one for each goroutine that pushes
//	err = p.Push(ctx, shard.Hash(order.Customer), order)
//	...
//	report, err := rt.Close(ctx)
//
// Guarantees:
//
//   - Every accepted item is handled once, or is counted in the report of Close. An item whose
//     handler panics or ends its goroutine counts as handled, and the next one follows.
//   - Items with the same key are handled in order if they come from one producer, from one
//     goroutine using [Runtime.Push], or from one handler. That also holds across changes of
//     the number of shards ([Runtime.Resize]).
//   - A handler never waits for another shard. [Shard.Send] appends the item to the shard's own
//     queue, or to a chunk that is handed over when it is full or the turn ends. The number of
//     sent items is bounded by holding back pushes from outside, so two full shards that send
//     to each other do not deadlock.
//   - A parked shard uses no processor time, and no wake-up is lost.
//   - A handler that blocks stops only its own shard, until the items sent to that shard have
//     used up [Config].Transit. [Config].OnStall names the shard, Resize returns an error when
//     its context ends, and Close reports it.
//
// Make every hash with [Hash] or [HashUint64]. Plain numbers, such as ids, are not mixed, so
// all small ones go to the same shard, and 0 means no key.
//
// Items are values, copied once when they are pushed and once at each Send, so pass a large one
// as a pointer. Run slow or blocking work on separate goroutines.
package shard
