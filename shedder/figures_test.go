package shedder_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

func TestFiguresOfARefusalHaveTheirUnit(t *testing.T) {
	for want, v := range map[string]shedder.Verdict{
		"4 waiting against the limit 3.814":           {Rule: shedder.RuleBound, Value: 4, Limit: 3.81412},
		"12345 waiting against the limit 10000":       {Rule: shedder.RuleKey, Value: 12345, Limit: 9999.6},
		"7 waiting or in service against the limit 6": {Rule: shedder.RuleCPU, Value: 7, Limit: 6},
		"120400 a second against the limit 312.5":     {Rule: shedder.RuleFair, Value: 120400, Limit: 312.5},
		"3 a second against the limit 0.5":            {Rule: "rate", Reason: reason.Rate, Value: 3, Limit: .5},
		"20 against the limit 10":                     {Rule: "own", Value: 20, Limit: 10},
		"1e+300 against the limit +Inf":               {Rule: "own", Value: 1e300, Limit: math.Inf(1)},
		"it would be 1s late":                         {Rule: shedder.RuleDeadline, Value: float64(3 * time.Second), Limit: float64(2 * time.Second)},
		"":                                            {Rule: shedder.RuleBound},
	} {
		assert.Equal(t, want, v.Figures())
	}
}
