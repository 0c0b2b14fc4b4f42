package shard

import "github.com/sedabus/seda/internal/layout"

// MaxShards is the largest number of shards of a Layout: 1024.
const MaxShards = layout.MaxShards

// Layout says which of n shards a key belongs to. It depends only on n, so it is the same in
// every process and after any series of changes. Going from m to m+1 shards moves keys only to
// the new shard, and the shards' shares of the hashes differ by at most one in 4,096. It is
// immutable and safe for concurrent use.
//
// Its method Shards() returns n, and Of(hash) returns the index of that hash's shard. An item
// with hash 0 has no key, and may be on any shard.
type Layout = layout.Layout

// NewLayout returns the layout of n shards, with n clamped to the range 1 to [MaxShards].
func NewLayout(n int) *Layout { return layout.NewLayout(n) }

// Hash returns the hash of a key. It never returns 0, which stands for no key. It is stable:
// the same in every process, on every processor and in every release. It does not protect
// against an attacker who chooses keys that all fall on one shard.
func Hash(key string) uint64 { return layout.Hash(key) }

// HashUint64 is [Hash] of a number, for keys that are numbers.
func HashUint64(key uint64) uint64 { return layout.HashUint64(key) }
