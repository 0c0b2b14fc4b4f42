package tune

import (
	"slices"
	"sync"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune/api"
)

// rateWindow is the least time that rates look back once there is so much.
const rateWindow = 10 * time.Second

// way names an edge.
type way struct {
	from, to string
	kind     bus.EdgeKind
}

// edgeMark is an earlier reading of the edges.
type edgeMark struct {
	at    time.Time
	count map[way]uint64
}

// edgeRates keeps the two latest marks, so that frequent readers do not shorten
// what the rates rest on.
type edgeRates struct {
	sync.Mutex
	old, young edgeMark
}

func (m *edgeRates) since(now time.Time, edges []bus.Edge) edgeMark {
	m.Lock()
	defer m.Unlock()
	if m.old.at.IsZero() || now.Sub(m.young.at) >= rateWindow {
		next := edgeMark{now, make(map[way]uint64, len(edges))}
		for _, e := range edges {
			next.count[way{e.From, e.To, e.Kind}] = e.Count
		}
		if m.old, m.young = m.young, next; m.old.at.IsZero() {
			m.old = next
		}
	}
	return m.old
}

// unsubscribed says that e leads to a subscriber that has left.
func (a *API) unsubscribed(e bus.Edge) bool {
	topic, ok := a.bus.Lookup(e.From)
	return ok && e.Kind == bus.EdgeCopy && !slices.Contains(topic.Subscribers(), e.To)
}

// getGraph gives rates over the last ten to twenty seconds.
func (a *API) getGraph(*call) (any, *api.Problem) {
	edges := a.bus.AppendEdges(nil)
	out := api.Graph{Edges: make([]api.Edge, len(edges))}
	a.readings.look(func(s *reading) {
		out.At, out.Stages = s.At.UTC(), make([]api.GraphStage, len(s.Stages))
		for i := range s.Stages {
			st := &s.Stages[i]
			kind := "stage"
			if at, ok := a.bus.Lookup(st.Name); ok && at.Config().Delivery == bus.PubSub {
				kind = "topic"
			}
			out.Stages[i] = api.GraphStage{Name: st.Name, Kind: kind, Depth: st.Depth, InFlight: st.InFlight}
		}
	})
	now := a.now()
	old := a.flows.since(now, edges)
	secs := now.Sub(old.at).Seconds()
	for i, e := range edges {
		out.Edges[i] = api.Edge{From: e.From, To: e.To, Hops: e.Count, Kind: e.Kind.String(), Unsubscribed: a.unsubscribed(e)}
		if before := old.count[way{e.From, e.To, e.Kind}]; secs > 0 && e.Count > before {
			out.Edges[i].PerSecond = float64(e.Count-before) / secs
		}
	}
	return out, nil
}
