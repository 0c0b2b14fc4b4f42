package gozero_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder/gozero"
)

func TestARefusalNamesNoLimitSinceGoZeroTellsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &bed{p: policy(t, gozero.Config{CPUThreshold: -1}), origin: time.Now()}
		b.overload(t)
		require.Regexp(t, `^at [1-9]\d*$`, b.ask().Figures())
	})
}
