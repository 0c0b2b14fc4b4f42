package tune

import (
	"cmp"
	"strings"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/shedder"
)

// busConfig is the configuration of a bus with its kill switch, which is On or Off.
type busConfig struct {
	bus.Config
	shedding shedder.Mode
}

// busSettings reads and changes a busConfig. The kill switch takes no lock for which
// one may have to wait: it works while anything else hangs.
type busSettings struct{ *bus.Bus }

func (b busSettings) config() busConfig {
	c := busConfig{Config: b.Config()}
	if !b.Shedding() {
		c.shedding = shedder.Off
	}
	return c
}

// split returns what change makes of the settings in force, and whether that
// concerns the kill switch, and others.
func (b busSettings) split(change func(*busConfig)) (next busConfig, turns, more bool) {
	old := b.config()
	next = old
	change(&next)
	return next, next.shedding != old.shedding,
		next.MaxHandlers != old.MaxHandlers || next.DeadLetters != old.DeadLetters ||
			next.Shards != old.Shards || next.ShardsFollow() != old.ShardsFollow()
}

func (b busSettings) check(change func(*busConfig)) (busConfig, error) {
	next, _, more := b.split(change)
	if !more {
		return next, nil
	}
	c, err := b.CheckTune(alone(change))
	return busConfig{c, next.shedding}, err
}

func (b busSettings) tune(change func(*busConfig)) error {
	next, turns, more := b.split(change)
	if more {
		if err := b.Tune(alone(change)); err != nil {
			return err
		}
	}
	if turns { // else it stays as somebody has set it while the bus waited
		b.setShedding(next.shedding == shedder.On)
	}
	return nil
}

// hookTimeout is how long the lock of the API is kept for the hooks that are told of the kill switch.
const hookTimeout = time.Second

// setShedding returns once the switch, which stands otherwise, is thrown. A hook that hangs
// must not keep anybody from throwing it again.
func (b busSettings) setShedding(on bool) {
	begun, told := make(chan struct{}), make(chan struct{})
	go func() { // ends with the hooks
		defer close(told)
		close(begun)
		b.SetShedding(on)
	}()
	<-begun // under overload that may take any time
	t := clock.NewTimer(hookTimeout)
	defer t.Stop()
	for range 2 { // if it stands otherwise it has not come to that yet, or the program has turned it back
		select {
		case <-told:
			return
		case <-t.C:
		}
		if b.Shedding() == on {
			return
		}
		t.Reset(hookTimeout)
	}
}

// alone is what change does to the configuration itself.
func alone(change func(*busConfig)) func(*bus.Config) {
	return func(c *bus.Config) {
		to := busConfig{Config: *c}
		change(&to)
		*c = to.Config
	}
}

// follows marks a number that follows another, as the shards do GOMAXPROCS and a
// concurrency the shards: it is shown as a number, and goes back to following.
const follows = "follows"

func shardsOf() setting[busConfig] {
	s := intOf("shards", "shards", func(c *busConfig) *int { return &c.Shards }).zeroIs("off")
	return s.following("GOMAXPROCS", bus.AutoShards, (*busConfig).ShardsFollow, (*busConfig).FixShards)
}

func concurrencyOf() setting[bus.StageConfig] {
	type c = bus.StageConfig
	s := intOf("concurrency", "handlers", func(c *c) *int { return &c.Concurrency })
	s = s.following("the shards", 0, (*c).ConcurrencyFollows, (*c).FixConcurrency)
	follows := s.remark
	s.remark = func(c *c) string { return cmp.Or(notByConcurrency(c.Delivery, c.Order, c.Pull), follows(c)) }
	return s
}

// following is s for a number that may follow another. To write again makes it do so, and any
// other number stays, also the one in force.
func (s setting[C]) following(what string, again int64, does func(*C) bool, fix func(*C)) setting[C] {
	number, set := s.get, s.set
	s.remark = func(c *C) string {
		if does(c) || number(c).n == again { // as it is after a dry run
			return "it follows " + what
		}
		return ""
	}
	s.get = func(c *C) value {
		v := number(c)
		if does(c) {
			v.s = follows
		}
		return v
	}
	s.set = func(c *C, v value) error {
		if v.s == follows {
			v.n = again
		}
		fix(c)
		return set(c, v)
	}
	return s
}

// moves says whether v is shown as another value than from.
func (v value) moves(from value) bool {
	return v != from && sameNumber(from, v) == ""
}

// sameNumber says what has changed if a change leaves the number as it is, else "".
func sameNumber(from, to value) string {
	switch {
	case from.kind != integer || from.n != to.n || from.s == to.s:
		return ""
	case to.s == follows:
		return "it is no longer fixed at this number"
	}
	return "it stays at this number now"
}

// evicts warns of a change that tightens a bound of the dead-letter store, where 0 is no limit; else it returns "".
func evicts(name string, from, to value) string {
	if strings.HasPrefix(name, "letters_max_") && to.n != 0 && (from.n == 0 || to.n < from.n) {
		return "any dead letters beyond that are deleted"
	}
	return ""
}
