package shedder

import (
	"fmt"
	"math"
	"strconv"

	"github.com/sedabus/seda/reason"
)

// Figures puts Value and Limit in words, with the unit of the rule, as the errors of a shedder and
// of a bus do: "11 waiting against the limit 10". The rules of other packages get no unit, unless
// the reason is reason.Rate; without one, a Limit of 0 is left out. It returns "" if both are 0.
// The wording may change.
func (v Verdict) Figures() string {
	switch {
	case v.Rule == RuleDeadline && v.Value > v.Limit: // two readings of a clock say nothing to people
		return fmt.Sprintf("it would be %v late", toDuration(v.Value-v.Limit))
	case v.Limit == 0 && v.Value == 0:
		return ""
	case v.Limit == 0 && v.unit() == "": // its policy does not tell the limit
		return "at " + figure(v.Value)
	}
	return figure(v.Value) + v.unit() + " against the limit " + figure(v.Limit)
}

// unit is what follows Value.
func (v Verdict) unit() string {
	switch v.Rule {
	case RuleBound, RuleTarget, RuleBaseline, RuleDeserted, RuleKey:
		return " waiting"
	case RuleFixed, RuleCPU, RuleCongested:
		return " waiting or in service"
	default:
		if v.Rule == RuleFair || v.Reason == reason.Rate {
			return " a second"
		}
		return ""
	}
}

// figure has four significant digits, or all before the point where that avoids an exponent.
func figure(x float64) string {
	if size := math.Abs(x); size >= 1000 && size < 1e12 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return strconv.FormatFloat(x, 'g', 4, 64)
}
