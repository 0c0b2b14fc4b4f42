package shedder

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Chain is a [Policy] that combines several policies. The first one that refuses decides, and
// the admissions of those before it are undone. Work is admitted if all of them admit it, and
// pushes other work out if any of them says so. The bound is the smallest of their bounds.
type Chain struct {
	policies []Policy
}

// NewChain returns a Chain of at least one policy, asked in this order.
func NewChain(policies ...Policy) (*Chain, error) {
	if len(policies) == 0 {
		return nil, fmt.Errorf("%w: Chain of no policies: 1 or more", ErrInvalid)
	}
	for i, p := range policies {
		if p == nil {
			return nil, fmt.Errorf("%w: policy %d of a Chain is nil", ErrInvalid, i)
		}
	}
	return &Chain{policies: append([]Policy(nil), policies...)}, nil
}

// Admit asks the policies in turn. Wait, Service and RetryAfter are the longest that any policy
// asked has returned.
//
// hot: 0 allocs, no locks, no clock
func (c *Chain) Admit(r *Request) (v Verdict) {
	admitted, settled := 0, false
	defer func() {
		if !settled { // refused, or one of them panicked
			c.undo(r, 0, admitted)
		}
	}()
	for _, p := range c.policies {
		next := p.Admit(r)
		next.Wait = max(next.Wait, v.Wait)
		next.Service = max(next.Service, v.Service)
		next.RetryAfter = max(next.RetryAfter, v.RetryAfter)
		if next.Action == Refuse || next.Action == PushOut && r.Evictable <= 0 {
			return next
		}
		admitted++
		if v.Action == PushOut || next.Action != PushOut && next.Rule == RuleNone {
			next.Action, next.Rule, next.Reason, next.Limit, next.Value = v.Action, v.Rule, v.Reason, v.Limit, v.Value
		}
		v = next
	}
	settled = true
	return v
}

// Undo calls Undo of every policy.
func (c *Chain) Undo(r *Request) { c.undo(r, 0, len(c.policies)) }

// undo tells policies i to n. It goes on behind one that panics, which the
// shedder contains.
func (c *Chain) undo(r *Request, i, n int) {
	for ; i < n; i++ {
		c.undoOne(r, i, n)
	}
}

func (c *Chain) undoOne(r *Request, i, n int) {
	fine := false
	defer func() {
		if !fine {
			c.undo(r, i+1, n)
		}
	}()
	c.policies[i].Undo(r)
	fine = true
}

// Done calls Done of every policy.
func (c *Chain) Done(d *Done) { c.done(d, 0) }

func (c *Chain) done(d *Done, i int) {
	for ; i < len(c.policies); i++ {
		c.doneOne(d, i)
	}
}

func (c *Chain) doneOne(d *Done, i int) {
	fine := false
	defer func() {
		if !fine {
			c.done(d, i+1)
		}
	}()
	c.policies[i].Done(d)
	fine = true
}

func (c *Chain) deserted(now, age time.Duration) {
	for _, p := range c.policies {
		if p, ok := p.(deserted); ok {
			p.deserted(now, age)
		}
	}
}

// Bound returns the smallest bound that one of them gives.
func (c *Chain) Bound() int { return c.least(Policy.Bound) }

// least is the smallest bound of any, where 0 is none.
func (c *Chain) least(bound func(Policy) int) int {
	least := 0
	for _, p := range c.policies {
		if b := bound(p); b > 0 && (least == 0 || b < least) {
			least = b
		}
	}
	return least
}

// Inspect calls Inspect of every policy. If several fill in a field, the first one wins, except
// that Bound is the smallest.
func (c *Chain) Inspect(now time.Duration, st *State) {
	var policies []string
	for _, p := range slices.Backward(c.policies) {
		st.Policy = "" // it may give none
		p.Inspect(now, st)
		policies = append([]string{st.Policy}, policies...)
	}
	st.Policy, st.Bound = "chain("+strings.Join(policies, ",")+")", c.Bound()
}
