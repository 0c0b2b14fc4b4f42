package peers

import (
	"container/list"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sedabus/seda/bench/internal/load"
)

// goroutineBus is a staged bus as it is often written: a linked list behind a
// mutex for each stage, a goroutine for each burst, envelopes on the heap with a
// random text id and a map of contents, and a map of callbacks by id for those with a slip.
type goroutineBus struct {
	stages map[string]*busStage
	slip   []string // behind the first stage

	mu        sync.Mutex
	callbacks map[string]func()

	draining sync.WaitGroup
	panicked atomic.Bool
}

type busStage struct {
	name     string
	handle   func(*load.Msg)
	capacity int
	permits  chan struct{} // as many as the concurrency

	mu      sync.Mutex
	notFull sync.Cond
	queue   list.List
}

type busEnvelope struct {
	id      string
	content map[string]any
	slip    []string
}

const (
	busBurst    = 16 // messages that a goroutine handles before it ends
	busIDLength = 32
	busPayload  = "payload"
)

func openGoroutineBus(r *load.Run) (load.Instance, error) {
	spec := r.Spec()
	b := &goroutineBus{stages: map[string]*busStage{}, callbacks: map[string]func(){}}
	for i := range spec.Stages {
		s := &busStage{name: topic(i), handle: handlerOf(r, i), capacity: spec.Capacity, permits: make(chan struct{}, spec.Concurrency)}
		s.notFull.L = &s.mu
		b.stages[s.name] = s
		if i > 0 {
			b.slip = append(b.slip, s.name)
		}
	}
	return b, nil
}

func newBusID() string {
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789"
	id := make([]byte, busIDLength)
	for i := range id {
		id[i] = letters[rand.IntN(len(letters))]
	}
	return string(id)
}

// Produce sends what a producer has.
func (b *goroutineBus) Produce(src *load.Source) error {
	for m := src.NextRef(); m != nil; m = src.NextRef() {
		e := &busEnvelope{id: newBusID(), content: map[string]any{busPayload: m}, slip: slices.Clone(b.slip)}
		if len(e.slip) > 0 {
			b.mu.Lock()
			b.callbacks[e.id] = func() {}
			b.mu.Unlock()
		}
		b.publish(topic(0), e)
	}
	return nil
}

func (b *goroutineBus) publish(to string, e *busEnvelope) {
	s := b.stages[to]
	s.mu.Lock()
	for s.queue.Len() >= s.capacity {
		s.notFull.Wait()
	}
	s.queue.PushBack(e)
	s.mu.Unlock()
	b.start(s)
}

// start starts a goroutine for the stage unless as many run as may.
func (b *goroutineBus) start(s *busStage) {
	select {
	case s.permits <- struct{}{}:
		b.draining.Go(func() { b.drain(s) })
	default:
	}
}

func (b *goroutineBus) drain(s *busStage) {
	for range busBurst {
		s.mu.Lock()
		first := s.queue.Front()
		if first == nil {
			s.mu.Unlock()
			break
		}
		e, ok := s.queue.Remove(first).(*busEnvelope)
		s.notFull.Signal()
		s.mu.Unlock()
		if ok {
			b.work(s, e)
		}
	}
	<-s.permits
	s.mu.Lock()
	more := s.queue.Len() > 0
	s.mu.Unlock()
	if more {
		b.start(s)
	}
}

func (b *goroutineBus) work(s *busStage, e *busEnvelope) {
	defer func() {
		if recover() != nil {
			b.panicked.Store(true)
		}
	}()
	if m, ok := e.content[busPayload].(*load.Msg); ok {
		s.handle(m)
	}
	if len(e.slip) > 0 {
		next := e.slip[0]
		e.slip = e.slip[1:]
		b.publish(next, e)
		return
	}
	b.mu.Lock()
	done := b.callbacks[e.id]
	delete(b.callbacks, e.id)
	b.mu.Unlock()
	if done != nil {
		done()
	}
}

// Close waits until all is done: a goroutine that leaves work behind has started another.
func (b *goroutineBus) Close() error {
	b.draining.Wait()
	if b.panicked.Load() {
		return errors.New("peers: a handler panicked")
	}
	return nil
}
