package tune

import "slices"

// The waits between retries are one thing in five settings: a kind fills in defaults that nobody has
// named, and refuses values that another kind needs. So they cannot go back one by one.

// origin is why a setting has its value.
type origin uint8

const (
	unnamed origin = iota // the program has set it, or it has come with another setting
	chosen                // by a write
	owed                  // its lease has ended; it may not have been possible to take it back yet
)

func (k ask) origin() origin {
	if k.own {
		return unnamed
	}
	return chosen
}

const retryKind = "retry_kind"

func (st *state) isWait(i int) bool {
	name, _, _ := st.r.row(i)
	return slices.Contains([]string{retryKind, "retry_base", "retry_cap", "retry_factor", "retry_jitter"}, name)
}

// withDefaults returns asks and the waits that they change without naming them, which may have another owner.
func (st *state) withDefaults(asks []ask, next []value) []ask {
	all := slices.Clone(asks)
	for i, v := range next {
		if v != st.seen[i] && st.isWait(i) {
			all = append(all, ask{i, v, false})
		}
	}
	return all
}

// together returns those of asks that go back only with k: a part of the waits
// alone would get the defaults of the kind that stays.
func (st *state) together(k ask, asks []ask) []ask {
	return slices.DeleteFunc(slices.Clone(asks), func(o ask) bool { return o.i != k.i && (!st.isWait(k.i) || !st.isWait(o.i)) })
}

// wholeWaitsLocked adds to asks, which end a lease, the waits that earlier ones have left behind and the defaults
// that a kind has brought, if the bus takes all that.
func (a *API) wholeWaitsLocked(st *state, asks []ask, waits bool) []ask {
	rest := slices.DeleteFunc(slices.Clone(asks), func(k ask) bool { return st.isWait(k.i) })
	if len(rest) == len(asks) {
		return asks
	}
	kindGoes := st.origins[st.index(retryKind)] == owed
	var whole []ask
	for i, o := range st.origins {
		if st.isWait(i) && (o == owed || o == unnamed && kindGoes) {
			whole = append(whole, ask{i, st.baseline[i], true})
		}
	}
	if _, err := a.checkLocked(st, whole, waits); err != nil {
		return asks
	}
	whole = append(whole, rest...)
	slices.SortFunc(whole, func(x, y ask) int { return x.i - y.i })
	return whole
}
