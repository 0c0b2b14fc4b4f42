package unspent_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/unspent"
)

func TestRoom(t *testing.T) {
	for name, c := range map[string]struct {
		was, inHand  int
		wanted, idle bool
		want         int
	}{
		"grows by the work of an interval": {5, 100, true, true, 15},
		"up to what is in hand":            {5, 7, true, true, 7},
		"not while all are at work":        {5, 100, true, false, 5},
		"not for nobody":                   {5, 100, false, true, 5},
		"far too much goes at once":        {500, 20, true, true, 30},
		"a little too much goes slowly":    {25, 20, false, false, 24},
		"to the last":                      {1, 0, false, false, 0},
	} {
		l := unspent.Look{InHand: c.inHand, Wanted: c.wanted, Workers: 4, Rate: 1000, Target: 10 * time.Millisecond}
		if !c.idle {
			l.Work = 4
		}
		require.Equal(t, c.want, l.Room(c.was), name)
	}
}
