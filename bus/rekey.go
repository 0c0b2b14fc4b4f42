package bus

import (
	"strings"
	"sync/atomic"

	"github.com/sedabus/seda/internal/layout"
)

// Envelopes may share one Meta, since nobody changes it. So those that Rekey makes for
// envelopes without any other property are kept for the next one that gets the same
// key: work that is passed on by tenant, account or partition takes no memory for it.

const (
	rekeySets = 256 // of keys with the same lowest bits of their hashes
	rekeyWays = 4
	// rekeyMost is the length in bytes up to which a key is kept.
	rekeyMost = 64
	// rekeyRare is one in how many new keys is kept, so that keys which do not come
	// again drive out few that do, and cost no copy.
	rekeyRare = 8
)

type rekeyed [rekeySets][rekeyWays]atomic.Pointer[Meta]

// metaFor returns a Meta with a new key and nothing else for an envelope with that id.
func (b *Bus) metaFor(key string, id uint64) *Meta {
	hash := layout.Hash(key)
	if len(key) > rekeyMost {
		return newMeta(key, hash)
	}
	kept := b.rekeyed.Load()
	if kept == nil {
		b.rekeyed.CompareAndSwap(nil, new(rekeyed))
		kept = b.rekeyed.Load()
	}
	set := &kept[hash%rekeySets]
	for i := range set {
		if m := set[i].Load(); m != nil && m.hash == hash && m.newKey == key {
			return m
		}
	}
	dice := layout.HashUint64(id)
	if dice%rekeyRare != 0 {
		return newMeta(key, hash)
	}
	m := newMeta(strings.Clone(key), hash) // it may be part of something large
	for i := range set {
		if set[i].CompareAndSwap(nil, m) { // most keys are found at the first look then
			return m
		}
	}
	set[dice/rekeyRare%rekeyWays].Store(m)
	return m
}

func newMeta(key string, hash uint64) *Meta { return &Meta{newKey: key, hash: hash} }
