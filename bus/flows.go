package bus

// EdgeKind says how envelopes come into a stage.
type EdgeKind uint8

// Kinds of edges.
const (
	EdgeHop    EdgeKind = iota // published from outside, or hopped from the previous stage
	EdgeCopy                   // copied by a topic
	EdgeLetter                 // as dead letters of another stage
)

func (k EdgeKind) String() string { return enumName(k, "hop", "copy", "letter") }

// Edge counts the envelopes that entered a stage by one route. All edges into a stage add up to
// its StageStats.Entered.
type Edge struct {
	From  string // "" stands for all publishes, including those from handlers, and redrives
	To    string
	Kind  EdgeKind
	Count uint64 // never goes down
}

// source is one stage that envelopes came from. Stage.mu guards it.
type source struct {
	from  *Stage
	kind  EdgeKind
	count uint64

	branches map[*Stage]branch // by the part in whose turn they came
}

// cameLocked counts n hops or copies that have entered from another stage: once
// a chunk, by who brings them and has the lock anyhow.
func (s *Stage) cameLocked(from *Stage, kind EdgeKind, n int) {
	s.mu.count.entered += uint64(n)
	if kind == EdgeCopy {
		s.mu.count.copies += uint64(n)
	}
	if s.whole != nil && from.whole.produced.Load() {
		s.noteProduced()
	}
	s.sourceLocked(from, kind, n)
}

// hoppedLocked is cameLocked for hops that were not parked.
func (s *Stage) hoppedLocked(from *Stage, n int) {
	s.cameLocked(from, EdgeHop, n)
	if s.bus.clogs.Load() != 0 {
		s.tellClog(from, n)
	}
}

func (s *Stage) sourceLocked(from *Stage, kind EdgeKind, n int) {
	m := &s.mu
	for i := range m.sources {
		if o := &m.sources[i]; o.from == from && o.kind == kind {
			o.count += uint64(n)
			if i > 0 { // who brings much is found early
				m.sources[i-1], m.sources[i] = m.sources[i], m.sources[i-1]
			}
			return
		}
	}
	m.sources = append(m.sources, source{from: from, kind: kind, count: uint64(n)})
}

// AppendEdges appends every edge that has carried an envelope to dst, ordered by stage in the
// order of registration. It allocates nothing if dst has room.
//
// hot: 0 allocs
func (b *Bus) AppendEdges(dst []Edge) []Edge {
	for _, s := range b.named() {
		first := len(dst)
		if s.parts() == nil {
			dst = s.appendEdges(dst, first)
			continue
		}
		for _, p := range s.parts() {
			dst = p.appendEdges(dst, first)
		}
	}
	return dst
}

// appendEdges adds to the edges of the same stage that stand in dst[first:].
func (s *Stage) appendEdges(dst []Edge, first int) []Edge {
	s.mu.Lock()
	s.gatherLanesLocked()
	c := &s.mu.count
	dst = addEdge(dst, first, Edge{To: s.name, Count: c.accepted - c.letters})
	for _, o := range s.mu.sources {
		dst = addEdge(dst, first, Edge{From: o.from.name, To: s.name, Kind: o.kind, Count: o.count})
	}
	s.unlockAndStart()
	return dst
}

func addEdge(dst []Edge, first int, e Edge) []Edge {
	if e.Count == 0 {
		return dst
	}
	for i := first; i < len(dst); i++ {
		if dst[i].From == e.From && dst[i].Kind == e.Kind {
			dst[i].Count += e.Count
			return dst
		}
	}
	return append(dst, e)
}
