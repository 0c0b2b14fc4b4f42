package layout_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/layout"
)

const uuid = "3f2a9c1e-7b4d-4e8a-9c55-0d1f6a2b8e47"

func TestHashIsStable(t *testing.T) {
	for key, want := range map[string]uint64{
		"":              0x7d1dbbf20ee2ffa8,
		"abc":           0xe62872bebdbd8add,
		"order-1":       0xb91a9619f7ee2c8d,
		"customer-4711": 0x6bd6fdea658db88a,
		uuid:            0xdee9655639e4b72e,
	} {
		require.Equal(t, want, layout.Hash(key), "%q would move between processes of two releases", key)
	}
}

func TestHashSpreadsKeysThatLookAlike(t *testing.T) {
	const keys, shards = 32_000, 64
	l := layout.NewLayout(shards)
	for _, form := range []string{"%d", "order-%d", "%08x", "%d@example.org", "tenant/%020d/inbox", uuid[:24] + "%012x", "%d" + uuid + uuid} {
		var upper, lower [shards]int // the former choose a shard, the latter a place in tables
		seen := make(map[uint64]bool, keys)
		for i := range keys {
			h := layout.Hash(fmt.Sprintf(form, i))
			seen[h] = true
			upper[l.Of(h)]++
			lower[h%shards]++
		}
		require.Len(t, seen, keys, form)
		for s := range shards {
			require.InDelta(t, keys/shards, upper[s], 5*math.Sqrt(keys/shards), "%s, shard %d", form, s)
			require.InDelta(t, keys/shards, lower[s], 5*math.Sqrt(keys/shards), "%s, rest %d", form, s)
		}
	}
}

func TestEachBitOfAKeyDecidesItsShard(t *testing.T) {
	const tries = 128
	l, r := layout.NewLayout(2), rand.New(rand.NewPCG(1, 2))
	for n := 2; n <= 40; n++ {
		key := make([]byte, n)
		for bit := range 8 * n {
			moved := 0
			for range tries {
				key[r.IntN(n)] = byte(r.Uint32())
				was := l.Of(layout.Hash(string(key)))
				key[bit/8] ^= 1 << (bit % 8)
				moved += was ^ l.Of(layout.Hash(string(key)))
			}
			require.InDelta(t, tries/2, moved, 3*math.Sqrt(tries), "bit %d of %d bytes", bit, n)
		}
	}
}

func TestHashTellsKeysApartByTheirLength(t *testing.T) {
	for _, letter := range []string{"\x00", "a"} {
		seen := map[uint64]bool{}
		for n := range 100 {
			seen[layout.Hash(strings.Repeat(letter, n))] = true
		}
		require.Len(t, seen, 100)
	}
}

// BenchmarkHash is the time until the hash is there: each key is chosen by the last result.
func BenchmarkHash(b *testing.B) {
	for _, n := range []int{6, 16, len(uuid), 2 * len(uuid)} {
		b.Run(fmt.Sprint(n, "B"), func(b *testing.B) {
			text, h := strings.Repeat(uuid, 3), uint64(0)
			for b.Loop() {
				h = layout.Hash(text[h%2:][:n])
			}
		})
	}
}
