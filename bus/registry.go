package bus

import (
	"maps"
	"slices"
)

// stageTable is an immutable registry. Each is made of the one before, with Bus.mu held, and shares
// most of it: to copy all for each stage took seconds for thousands of them.
type stageTable struct {
	byName map[string]*Stage
	recent map[string]*Stage // not yet in byName
	list   []*Stage          // as registered
	work   []*Stage          // those that have queues: the parts of sharded ones
}

// mostRecent is how many stages gather before byName is copied for them.
const mostRecent = 128

// find returns the stage of that name, or nil.
func (t *stageTable) find(name string) *Stage {
	if s := t.byName[name]; s != nil {
		return s
	}
	return t.recent[name]
}

// with returns the table that has s, too. t must be the latest one.
func (t *stageTable) with(s *Stage) *stageTable {
	next := t.withParts(s.workers())
	next.list = append(next.list, s)
	next.recent = map[string]*Stage{s.name: s}
	maps.Copy(next.recent, t.recent)
	if len(t.byName) < mostRecent || len(next.recent) >= mostRecent {
		maps.Copy(next.recent, t.byName)
		next.byName, next.recent = next.recent, nil
	}
	return next
}

// withParts is with for more parts of a stage that is there.
func (t *stageTable) withParts(parts []*Stage) *stageTable {
	next := *t
	next.work = append(next.work, parts...) // beyond what readers of t see
	return &next
}

func (b *Bus) stagesNow() []*Stage { return slices.Clip(b.stages.Load().work) }

// named are the stages as they were registered.
func (b *Bus) named() []*Stage { return slices.Clip(b.stages.Load().list) }

func (b *Bus) lookup(name string) *Stage { return b.stages.Load().find(name) }
