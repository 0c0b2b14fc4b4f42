package credit_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/credit"
)

// copyOf copies by value where go vet does not see it.
func copyOf[T any](p *T) *T {
	c := *p
	return &c
}

func TestACopyOfAnAccountIsPassedOver(t *testing.T) {
	l := newLedger(t, credit.Config{Window: 8})
	a := open(t, l, credit.AccountConfig{})
	require.Equal(t, 4, l.Grant(a, 4, 0))
	c := copyOf(a)
	require.Zero(t, l.Spend(c, 1)+l.Return(c, 1)+l.Grant(c, 1, 0))
	l.Want(c, 1)
	l.Close(c)
	require.Nil(t, l.Next())
	require.Equal(t, 1, l.Live())
	require.Equal(t, 4, l.Spend(a, 8))
}
