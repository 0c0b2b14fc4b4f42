package rate_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/rate"
)

// A name may come from a header, which net/http lets have a megabyte.
func TestLongNamesTakeLittleMemory(t *testing.T) {
	const keys = 1000
	long := strings.Repeat("x", 64<<10)
	for _, by := range []rate.By{rate.ByKey, rate.BySender} {
		p := policy(t, rate.Config{By: by, EachRate: 1, MaxKeys: keys})
		before := memtest.Live()
		for i := range 2 * keys { // the second half evicts the first
			name := long + strconv.Itoa(i)
			require.Equal(t, 1, admitted(p, 2, shedder.Request{Now: start + time.Duration(i)*time.Second, Key: name, Sender: name}))
		}
		require.Less(t, memtest.Live()-before, int64(keys*1000), by)
		require.Equal(t, rate.Keys{Remembered: keys, Max: keys}, p.Keys())
	}
}

func TestLongNamesHaveABucketEach(t *testing.T) {
	p := policy(t, rate.Config{By: rate.ByKey, EachRate: 1, EachBurst: 3})
	for _, n := range []int{8, 254, 255, 256, 10_000} {
		pad := strings.Repeat("x", n)
		for _, key := range []string{"a" + pad, "b" + pad, pad + "a", pad + "b"} {
			r := shedder.Request{Now: start, Key: key}
			require.Equal(t, 3, admitted(p, 10, r), n)
			p.Undo(&r)
			require.Equal(t, 1, admitted(p, 10, r), n)
			require.Zero(t, testing.AllocsPerRun(10, func() { p.Admit(&r) }), n)
		}
	}
}
