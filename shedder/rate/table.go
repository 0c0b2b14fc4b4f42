package rate

import (
	"encoding/binary"
	"hash/maphash"
	"maps"
	"strings"
)

// longestName is the length in bytes up to which a name is kept. A longer one, which a client may have
// chosen, is remembered by its hash.
const longestName = 256

// entry is a key or sender that is remembered. Entries form a ring around
// table.root, the one that was seen last first.
type entry struct {
	bucket

	name       string // or its sum
	tuned      uint32 // Policy.mu.tuned when the bucket was set
	prev, next *entry
}

// table remembers entries by name and by when they were seen last.
type table struct {
	byName map[string]*entry
	root   *entry
	seed   maphash.Seed // secret, so that nobody can choose a name that shares another's entry
}

func (t *table) clear() {
	t.byName = make(map[string]*entry)
	t.root, t.seed = &entry{}, maphash.MakeSeed()
	t.root.prev, t.root.next = t.root, t.root
}

func (t *table) len() int { return len(t.byName) }

// find returns the entry of a name as the one that was seen last, or nil.
func (t *table) find(name string) *entry {
	var e *entry
	if len(name) > longestName {
		sum := t.sum(name)
		e = t.byName[string(sum[:])]
	} else {
		e = t.byName[name]
	}
	if e != nil && t.root.next != e {
		e.unlink()
		t.link(e)
	}
	return e
}

// sum is what a long name is remembered by.
func (t *table) sum(name string) (sum [8]byte) {
	binary.LittleEndian.PutUint64(sum[:], maphash.String(t.seed, name))
	return sum
}

// add remembers e by a name that find has not found.
func (t *table) add(name string, e *entry) {
	if len(name) > longestName {
		sum := t.sum(name)
		e.name = string(sum[:])
	} else {
		e.name = strings.Clone(name) // may be part of something large
	}
	t.byName[e.name] = e
	t.link(e)
}

// oldest is the entry that was seen last the longest ago; the table is not empty.
func (t *table) oldest() *entry { return t.root.prev }

// evict forgets the oldest entry.
func (t *table) evict() {
	e := t.oldest()
	e.unlink()
	delete(t.byName, e.name)
}

// cut forgets the oldest entries beyond most, and gives back their room, which a map keeps.
func (t *table) cut(most int) {
	if t.len() <= most {
		return
	}
	for t.len() > most {
		t.evict()
	}
	small := make(map[string]*entry, most)
	maps.Copy(small, t.byName) // Clone would keep the size
	t.byName = small
}

func (t *table) link(e *entry) {
	e.prev, e.next = t.root, t.root.next
	e.prev.next, e.next.prev = e, e
}

func (e *entry) unlink() {
	e.prev.next, e.next.prev = e.next, e.prev
}
