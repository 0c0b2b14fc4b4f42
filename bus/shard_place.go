package bus

import (
	"slices"
	"sync"

	"github.com/sedabus/seda/internal/layout"
)

// placement says where a stage in sharded mode has its work. It is replaced, never
// changed. A stage with fewer homes than there are shards has them where other stages
// have fewest.
type placement struct {
	parts  []*Stage       // by shard: all that ever were; those beyond the shards have no work
	layout *layout.Layout // of the bus
	keys   *layout.Layout // the same, unless its shards cannot be dealt evenly to the homes: then of these
	n      int            // shards
	homes  int            // how many of them have work of the stage
	first  int            // the first of these
	empty  bool           // envelopes without a key share the empty one
	spread bool           // keys mean nothing
	loops  bool           // its handlers run in the loops of its homes
	steals bool           // idle homes may work for others
	ranked bool           // it has classes
	age    int            // how often the stage had moved before
}

// parts are the parts of a whole, which do all the work; none of any other stage.
func (s *Stage) parts() []*Stage {
	if p := s.place.Load(); p != nil {
		return p.parts
	}
	return nil
}

// at is the part for what belongs to the i-th shard. i is taken without its sign: it may be
// an envelope's id, which outgrows an int of 32 bits.
func (p *placement) at(i int) *Stage {
	k := uint(i)
	if p.homes < p.n {
		return p.parts[(p.first+int(k%uint(p.homes)))%p.n]
	}
	if k >= uint(p.n) {
		k %= uint(p.n)
	}
	return p.parts[k]
}

// ofKey is the part of those with that key.
func (p *placement) ofKey(key string) *Stage { return p.at(p.keys.Of(layout.Hash(key))) }

// keeps says whether what has that key, and is no Producer's, may enter the part.
func (p *placement) keeps(key string, part *Stage) bool {
	if p.keyed(key) {
		return p.ofKey(key) == part
	}
	return p.hasHome(part)
}

// alignedWith says whether every key has its work on the same shard in both. p may be nil.
func (p *placement) alignedWith(o *placement) bool {
	return p != nil && p.keys == o.keys && p.homes == p.n && !p.spread && !o.spread
}

// ifFirst is p if its stage has never moved, else nil: what is in handlers may have come by an earlier one.
func (p *placement) ifFirst() *placement {
	if p.age > 0 {
		return nil
	}
	return p
}

// staysIn says that keys do not matter on the way to a next stage: all that have come to a part by p, and get
// no new one, go to the same part there. p may be nil.
func (p *placement) staysIn(there *placement) bool {
	return there.homes == 1 || (p.alignedWith(there) && p.gathers(there))
}

// gathers says whether what has no key is on one shard in p if it has to be in o.
func (p *placement) gathers(o *placement) bool { return p.empty || !o.empty }

// rank says which of the homes the i-th part is; from homes on it is none.
func (p *placement) rank(i int) int {
	if i >= p.n {
		return i
	}
	return (i - p.first + p.n) % p.n
}

// hasHome says whether a part has work.
func (p *placement) hasHome(part *Stage) bool { return p.rank(part.home.index) < p.homes }

// keyed says whether a key decides where e goes.
func (p *placement) keyed(key string) bool { return (key != "" && !p.spread) || p.empty }

// of is the part that e, which waits in the part here, belongs to. What has no key
// stays where it is, if there is work at all, unless a Producer has published it:
// then it belongs where the others of that are.
func (p *placement) of(e *Envelope, here *Stage) *Stage {
	switch {
	case p.keyed(e.Key):
		return p.ofKey(e.Key)
	case e.member != 0 && !p.spread && e.flags&flagCopy == 0:
		return p.at(int(e.member))
	case p.hasHome(here):
		return here
	default:
		return p.at(here.home.index)
	}
}

// placeFor is where the stage has its work with these settings.
func (s *Stage) placeFor(c *StageConfig, l *layout.Layout) *placement {
	n := l.Shards()
	p := &placement{
		layout: l, keys: l, n: n, homes: homesOf(c, n), first: s.index % n,
		empty: c.Order != Unordered, spread: c.Spread, loops: !c.Blocking && !c.Pull, ranked: len(c.Classes) > 0,
	}
	p.steals = p.loops && p.homes > 1 && c.Concurrency <= p.homes
	if n%p.homes != 0 {
		p.keys = layout.NewLayout(p.homes)
	}
	if was := s.place.Load(); was != nil {
		p.first = was.first % n
	}
	if p.loops && p.homes < n {
		p.first = emptiest(s.neighbours(l), p.first, p.homes)
	}
	return p
}

// neighbours counts for each shard the other stages that run in its loop.
func (s *Stage) neighbours(l *layout.Layout) []int {
	count := make([]int, l.Shards())
	t := &s.bus.tenants
	t.mu.Lock()
	defer t.mu.Unlock()
	copy(count, t.of[l])
	if p := s.place.Load(); p != nil && p.layout == l && p.loops {
		p.addTo(count, -1)
	}
	return count
}

// tenants counts for each shard the stages that run in its loop, by the layout that they go by. Its lock is a leaf.
type tenants struct {
	mu sync.Mutex
	of map[*layout.Layout][]int
}

// setPlace puts a placement with other homes into force.
func (s *Stage) setPlace(to *placement) {
	t := &s.bus.tenants
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(s.place.Swap(to), -1)
	t.addLocked(to, 1)
}

// addLocked counts one more stage that is placed so, or with -1 one less. p may be nil.
func (t *tenants) addLocked(p *placement, d int) {
	if p == nil || !p.loops {
		return
	}
	if t.of[p.layout] == nil {
		t.of[p.layout] = make([]int, p.n)
	}
	if p.addTo(t.of[p.layout], d); slices.Max(t.of[p.layout]) == 0 {
		delete(t.of, p.layout)
	}
}

// addTo adds d to the count of each home.
func (p *placement) addTo(count []int, d int) {
	for i := range p.homes {
		count[(p.first+i)%p.n] += d
	}
}

// emptiest returns where the n counts in a row begin, round the end, that have the least sum; of
// several the first from start on.
func emptiest(count []int, start, n int) (first int) {
	first = start
	sum, least := 0, 0 // beyond that of the row at start
	for i := start; i < start+len(count); i++ {
		if sum += count[(i+n)%len(count)] - count[i%len(count)]; sum < least {
			first, least = (i+1)%len(count), sum
		}
	}
	return first
}

// pullHomes bounds the homes of a stage for pulling: each consumer looks, and waits, at all of them.
const pullHomes = 4

// homesOf is on how many of n shards a stage has its work.
func homesOf(c *StageConfig, n int) int {
	switch {
	case c.Order == InOrder, c.Pull && len(c.Classes) > 0: // consumers get the highest class of all
		return 1
	case c.Pull:
		return min(n, pullHomes)
	case c.anyShard:
		return n
	default:
		return min(n, c.Concurrency)
	}
}

// ageNow is how often a whole has moved; 0 for any other stage, and nil.
func (s *Stage) ageNow() int {
	if s == nil {
		return 0
	}
	if p := s.place.Load(); p != nil {
		return p.age
	}
	return 0
}
