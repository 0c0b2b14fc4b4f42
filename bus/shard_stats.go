package bus

// Shards returns the number of shards; 0 is a bus that is not in sharded mode.
func (b *Bus) Shards() int { return int(b.shards.Load()) }

// ReadShard writes a snapshot of the stage's part on shard i to dst, without allocating, and
// reports whether there is such a part. Capacity is the number of places that the part has now,
// since shards lend places to each other.
//
// Refusals are counted in the part that refused; those that never reached a part appear only in
// the stage's own statistics. The counts of all parts add up to those of [Stage.ReadStats]. The
// account of a single part need not balance, since a place or an end can be counted in another
// part. So after a change of shards, only the stage's own Copies.Pending is exact.
func (s *Stage) ReadShard(i int, dst *StageStats) bool {
	exists := i >= 0 && i < len(s.parts())
	if dst == nil {
		return exists
	}
	if !exists {
		*dst = StageStats{}
		return false
	}
	p := s.parts()[i]
	p.ReadStats(dst)
	dst.Capacity = max(0, dst.Capacity+int(p.lent.Load()))
	return true
}
