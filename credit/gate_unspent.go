package credit

import (
	"time"

	"github.com/sedabus/seda/internal/unspent"
)

// lookLocked finds the room for credits that stay in hand anew if that is due; wanted says that
// somebody gets none. It returns when another look may let that one in, or 0.
func (g *Gate) lookLocked(now time.Duration, wanted bool) (next time.Duration) {
	m := &g.mu
	if !m.adapts || !m.acquired || (!wanted && m.room == 0) {
		return 0
	}
	st := m.sizer.State()
	l := unspent.Look{InHand: m.ledger.Unspent(), Wanted: wanted, Work: m.ledger.Used(), Workers: g.size.Workers, Rate: st.Rate, Target: st.Target}
	if since := now - m.looked; since < 0 || since >= l.Interval() {
		room := l.Room(m.room)
		for missed := min(since, unspent.Latest)/l.Interval() - 1; missed > 0 && l.Work == 0; missed-- { // no timer runs while nobody waits
			room = l.Room(room)
		}
		m.looked = now
		g.setRoomLocked(room)
	}
	if l.Work >= l.Workers || m.room >= l.InHand {
		return 0
	}
	return m.looked + l.Interval()
}

// expireLocked ends the leases that are over, with their room, and returns when the next one is, or 0.
func (g *Gate) expireLocked(now time.Duration) time.Duration {
	lost, next := g.mu.ledger.Expire(now, nil)
	g.setRoomLocked(max(0, g.mu.room-lost))
	return next
}

func (g *Gate) setRoomLocked(n int) {
	if n != g.mu.room {
		g.mu.room = n
		g.resizeLocked()
	}
}

// withRoomLocked is the adaptive window that leaves n credits beside those that stay in hand.
func (g *Gate) withRoomLocked(n int) int { return n + min(g.mu.room, g.size.Capacity-n) }
