package form

import (
	"strconv"

	"github.com/sedabus/seda/shard"
)

// evenKeys returns n keys of which as many fall on each shard, give or take one. The rivals'
// keys are numbers, which a mask deals out to their lanes in just that way. Left to chance,
// one of two shards has 35 of 64 in the mean, and the luck of these names would be measured.
func evenKeys(n, shards int) []string {
	l := shard.NewLayout(shards)
	keys, has := make([]string, 0, n), make([]int, l.Shards())
	for i := 0; len(keys) < n; i++ {
		key := "key-" + strconv.Itoa(i)
		if on := l.Of(shard.Hash(key)); has[on]*len(has) < n {
			has[on]++
			keys = append(keys, key)
		}
	}
	return keys
}
