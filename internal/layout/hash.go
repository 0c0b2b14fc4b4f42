package layout

import "math/bits"

// Hash returns the hash of a key, never 0. It is stable: the same in every process, on every
// processor and in every release. It keeps out nobody who chooses keys so that they fall on one shard.
//
// It takes sixteen bytes at a time by a folded multiplication, the idea of Wang Yi's wyhash: a publish
// can do nothing else until it knows its shard, and byte by byte that took longer than all the rest for a UUID.
//
// hot: 0 allocs, no locks, no time.
func Hash(key string) uint64 {
	var first, last uint64 // the two may overlap; the length tells such keys apart
	state, n := uint64(rootOf2), len(key)
	switch {
	case n > 16:
		for rest := key; len(rest) > 16; rest = rest[16:] {
			state += fold(word(rest)^rootOf3, word(rest[8:])^state)
		}
		first, last = word(key[n-16:]), word(key[n-8:])
	case n >= 8:
		first, last = word(key), word(key[n-8:])
	case n >= 4:
		first, last = halfWord(key), halfWord(key[n-4:])
	case n > 0:
		first, last = uint64(key[0])|uint64(key[n/2])<<8, uint64(key[n-1])
	}
	return nonZero(fold(fold(first^rootOf3, last^state)^state, rootOf5+2*uint64(n)))
}

// The first bits of the fractions of three square roots: any odd numbers without a pattern would do.
const (
	rootOf2 = 0x6a09e667f3bcc909
	rootOf3 = 0xbb67ae8584caa73b
	rootOf5 = 0x3c6ef372fe94f82b
)

// fold is the two halves of a product in one.
func fold(a, b uint64) uint64 {
	hi, lo := bits.Mul64(a, b)
	return hi ^ lo
}

// word is the first eight bytes of s, the lowest first. The compiler makes one load of it.
func word(s string) uint64 {
	_ = s[7]
	return uint64(s[0]) | uint64(s[1])<<8 | uint64(s[2])<<16 | uint64(s[3])<<24 |
		uint64(s[4])<<32 | uint64(s[5])<<40 | uint64(s[6])<<48 | uint64(s[7])<<56
}

// halfWord is word for four bytes.
func halfWord(s string) uint64 {
	_ = s[3]
	return uint64(s[0]) | uint64(s[1])<<8 | uint64(s[2])<<16 | uint64(s[3])<<24
}

// HashUint64 is [Hash] of a number, for keys that are numbers.
//
// hot: 0 allocs, no locks, no time.
func HashUint64(key uint64) uint64 { return nonZero(mix(key ^ 14695981039346656037)) }

// mix is the final mix of MurmurHash3.
func mix(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// nonZero keeps 0 for work without a key.
func nonZero(h uint64) uint64 {
	if h == 0 {
		return 1
	}
	return h
}
