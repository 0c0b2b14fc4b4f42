package dedup_test

import (
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unsafe"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/dedup"
	"github.com/sedabus/seda/internal/memtest"
)

func TestOldestKeyLeavesFirst(t *testing.T) {
	w := dedup.New(2)
	assert.False(t, w.Has("a"))
	w.Add("a")
	w.Add("")
	w.Add("a") // does not make it younger
	assert.True(t, w.Has("a"))
	assert.True(t, w.Has(""), "the empty key is a key")
	w.Add("c")
	assert.Equal(t, 2, w.Len())
	assert.False(t, w.Has("a"), "it was pushed out")
	assert.True(t, w.Has(""))
	assert.True(t, w.Has("c"))
}

func TestKeysAreCopied(t *testing.T) {
	body := new([1 << 16]byte)
	ref := weak.Make(body)
	copy(body[:], "key")
	w := dedup.New(1)
	w.Add(unsafe.String(&body[0], 3))
	runtime.GC()
	runtime.GC()
	assert.Nil(t, ref.Value(), "the text that the key was cut from must be garbage")
	assert.True(t, w.Has("key"))
}

// Large keys that were evicted must not stay in memory.
func TestForgottenKeysAreReleased(t *testing.T) {
	const size, n = 1 << 20, 32
	w := dedup.New(n)
	for i := range n {
		w.Add(strings.Repeat("x", size) + strconv.Itoa(i))
	}
	full := memtest.Live()
	require.Greater(t, full, int64(n*size))
	for i := range n {
		w.Add(strconv.Itoa(i)) // evicts
	}
	assert.Less(t, memtest.Live(), full-(n-1)*size)
}

// Each byte is a key. The plainest thing that behaves like a Window is a list.
func FuzzWindow(f *testing.F) {
	f.Add([]byte{2, 1, 2, 2, 2, 1, 0, 1, 2, 1, 1, 1, 2, 3})
	f.Add([]byte{1, 3, 2, 1, 2, 2, 2, 3, 2, 4, 0, 3, 1, 2, 2, 3, 1, 9, 2, 7})
	f.Fuzz(func(t *testing.T, keys []byte) {
		const limit = 4
		w, list := dedup.New(limit), []string(nil)
		for _, b := range keys {
			key := strconv.Itoa(int(b % 16))
			known := slices.Contains(list, key)
			require.Equal(t, known, w.Has(key))
			w.Add(key)
			if !known {
				list = append(list, key)
				list = list[max(0, len(list)-limit):]
			}
			require.Equal(t, len(list), w.Len())
		}
	})
}

func TestKnownKeysAllocateNothing(t *testing.T) {
	w := dedup.New(10)
	w.Add("a")
	assert.Zero(t, testing.AllocsPerRun(100, func() { w.Add("a") }))
}

func BenchmarkAddNew(b *testing.B) {
	keys := make([]string, 4096)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	w := dedup.New(1024)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		w.Add(keys[i%len(keys)])
	}
}
