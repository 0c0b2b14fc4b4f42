// Package layout says which shard a key belongs to, for package shard and for the
// sharded mode of the bus.
package layout

// MaxShards is the largest number of shards of a Layout.
const MaxShards = 1024

const (
	slotBits = 12
	slots    = 1 << slotBits // into which the hashes fall; each belongs to one shard
)

// Layout says which of n shards a key belongs to. It depends on n alone, so it
// is the same in every process and after every series of changes. Going from m
// to m+1 shards moves slots to the new shard only, and the shards' numbers of
// slots differ by at most one. It is immutable and safe for concurrent use.
type Layout struct {
	n     int
	owner [slots]uint16
}

// NewLayout returns the layout of n shards, with n held to 1 to [MaxShards].
func NewLayout(n int) *Layout {
	l := &Layout{n: min(max(n, 1), MaxShards)}
	var held [MaxShards]int
	held[0] = slots
	for m := 1; m < l.n; m++ { // shard m joins: the others give what they hold above its share
		share := slots / (m + 1)
		spare := slots % (m + 1) // so many shards keep one more
		var keep [MaxShards]int
		for s := range m {
			keep[s] = share
			if held[s] > share && spare > 0 {
				keep[s]++
				spare--
			}
		}
		for i := range l.owner {
			if s := l.owner[i]; int(s) < m && held[s] > keep[s] {
				held[s]--
				held[m]++
				l.owner[i] = uint16(m)
			}
		}
	}
	return l
}

// Shards returns the number of shards.
func (l *Layout) Shards() int { return l.n }

// Of returns the shard, from 0 on, of a hash whose upper bits are well mixed,
// as [Hash] gives.
//
// hot: 0 allocs, no locks, no time.
func (l *Layout) Of(hash uint64) int { return int(l.owner[hash>>(64-slotBits)]) }
