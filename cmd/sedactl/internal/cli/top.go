package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/cmd/sedactl/internal/top"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// What the terminal is told before and after. In between it marks what is pasted.
const (
	enterScreen = "\x1b[?1049h\x1b[?2004h"
	leaveScreen = "\x1b[?2004l\x1b[?1049l"
	goHome      = "\x1b[H"

	resizeEvery = 250 * time.Millisecond // how soon another size of the terminal is seen
	followAgain = 2 * time.Second
	maxBehind   = 4 * time.Second // by which readings may get older on their way than the quickest did
	maxOrders   = 64
	topReason   = "changed in sedactl top"
)

func newTop(env *Env) *cobra.Command {
	own := *env // SIGHUP would end the process, and leave a terminal raw that may still be there
	own.Notify = func(...os.Signal) (<-chan os.Signal, func()) { return env.Notify(syscall.SIGHUP) }
	return remote(&own, &cobra.Command{
		Use:   "top",
		Short: "Shows all stages live, and changes them by key",
		Long: `Shows all stages live: sort and filter them, change their concurrency, suspend and
resume them by key. The key ? lists the keys. The key q waits for changes that are
under way; a second q, or Ctrl-C, does not.`,
		Example: "  sedactl top --server prod",
		Args:    atMost(0),
	}, runTop)
}

// live is a top at work. Its loop owns the model and the screen.
type live struct {
	s      *session
	model  top.Model
	screen *table.Screen
	again  <-chan os.Signal // the process goes on after it was stopped
	keys   chan []top.Key
	news   chan news
	orders chan errand // one after the other, so that the last one counts
	told   chan outcome
	heard  time.Time // of the last reading
	start  string    // the run of the program that it was of

	pending int     // orders whose outcome is not known
	leaving bool    // the user has had enough, and waits for them
	refused []error // since then: the screen that would tell is about to go
}

// errand is an order, and the run of the program whose figures were shown when it was given.
type errand struct {
	order top.Order
	start string
}

// outcome is what came of an order.
type outcome struct {
	order top.Order
	text  string
	err   error
}

// refusal is the error in one line. Top has none of the flags that it may advise, so it names the command that has.
func (o *outcome) refusal() string {
	text := strings.Join(strings.Fields(strings.ReplaceAll(explained(o.err).Error(), hintMark, "; ")), " ")
	if !strings.Contains(text, " --hold") { // or --holder
		return text
	}
	if o.order.Verb == top.Resize {
		return fmt.Sprintf("%s (flags of: sedactl set %s concurrency=%d)", text, o.order.Stage, o.order.To)
	}
	return fmt.Sprintf("%s (a flag of: sedactl resume %s)", text, o.order.Stage)
}

// news is a reading or why there is none.
type news struct {
	stats *api.Stages
	start string
	err   error
}

func runTop(ctx context.Context, s *session, _ []string) (err error) {
	if _, _, terminal := s.env.Size(s.env.Stdout); !terminal {
		return misused("top needs a terminal; use get or watch")
	}
	if s.env.Getenv("TERM") == "dumb" {
		return misused("top has to move the cursor, and TERM is dumb; use get or watch")
	}
	if s.form != formTable {
		return misused("--output is %s, which top has not; give -o table, or use get or watch", s.form)
	}
	restore, err := s.env.Raw()
	if err != nil {
		return misused("top needs a terminal to read keys from: %v", err)
	}
	defer restore()
	if _, err := io.WriteString(s.env.Stdout, enterScreen); err != nil {
		return err
	}
	defer func() {
		if _, e := io.WriteString(s.env.Stdout, leaveScreen); err == nil {
			err = e
		}
	}()
	l := &live{s: s, keys: make(chan []top.Key), news: make(chan news), orders: make(chan errand, maxOrders), told: make(chan outcome)}
	if s.env.Continued != nil {
		var stop func()
		l.again, stop = s.env.Continued()
		defer stop()
	}
	if l.screen, err = table.NewScreen(s.env.Stdout, s.colour); err != nil {
		return err
	}
	defer l.screen.Close() //nolint:errcheck // leaving the screen fails as well, and is told
	return l.run(ctx)
}

func (l *live) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// They end with ctx; a read of the terminal under way, with the next key or the process.
	go l.readKeys(ctx)
	go l.follow(ctx)
	go l.obey(ctx)
	resize := time.NewTicker(resizeEvery)
	defer resize.Stop()
	for !l.leaving || l.pending > 0 {
		width, height, ok := l.s.env.Size(l.s.env.Stdout)
		if !ok {
			return errNoTerminal
		}
		if err := l.draw(width, height); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-resize.C: // the next round looks at the size
			l.model.Silent(time.Since(l.heard))
		case <-l.again:
			l.retake()
		case n := <-l.news:
			if n.stats == nil && !comesBack(n.err) {
				return n.err
			}
			l.take(n)
		case o := <-l.told:
			l.settle(o)
		case sent, open := <-l.keys:
			if !open {
				return errNoTerminal
			}
			if l.press(sent) {
				return l.end()
			}
		}
	}
	return l.end()
}

// retake sets the terminal up again, which the shell has had meanwhile. What is restored in the
// end is still what top found at its start. A terminal that is gone is noticed by the next round.
func (l *live) retake() {
	_, _ = l.s.env.Raw()
	_, _ = io.WriteString(l.s.env.Stdout, enterScreen)
}

// end tells of the orders of which the screen has not.
func (l *live) end() error {
	if l.pending > 0 {
		return &failure{errors.Join(append(l.refused, errUnderWay)...), ExitCut}
	}
	if len(l.refused) > 0 {
		return &failure{errors.Join(l.refused...), codeOf(l.refused[0])}
	}
	return nil
}

func (l *live) settle(o outcome) {
	l.pending--
	l.model.Settled(o.order, o.err == nil)
	if o.err != nil && unanswered(o.err) {
		o.err = fmt.Errorf("%s may have been changed, sedactl history tells: %w", o.order.Stage, o.err)
	}
	switch {
	case l.leaving && o.err != nil:
		l.refused = append(l.refused, explained(o.err))
	case l.leaving:
	case o.err != nil:
		l.model.Told(o.refusal())
	default:
		l.model.Told(o.text)
	}
}

var (
	errNoTerminal = errors.New("the terminal is gone")
	errUnderWay   = errors.New("changes were still under way; sedactl history tells which were made")
)

// press gives keys to the model, and returns true when the user will wait for nothing more.
func (l *live) press(sent []top.Key) bool {
	for _, k := range sent {
		switch order := l.model.Key(k); order.Verb {
		case top.Quit:
			if l.pending == 0 || l.leaving || k == top.Interrupt {
				return true
			}
			l.leaving = true
			l.model.Told("changes are still under way; another q does not wait for them")
		case top.Nothing:
		default:
			l.order(order)
		}
	}
	return false
}

func (l *live) draw(width, height int) error {
	if _, err := io.WriteString(l.s.env.Stdout, goHome); err != nil {
		return err
	}
	return l.screen.Draw(l.model.View(width, height), width, height)
}

func (l *live) take(n news) {
	if n.stats != nil {
		if l.start != "" && n.start != l.start {
			l.model.Switched()
		}
		l.model.Reading(n.stats)
		l.heard, l.start = time.Now(), n.start
	} else {
		l.model.Trouble(firstLine(n.err) + "; trying again")
	}
}

func firstLine(err error) string {
	text, _, _ := strings.Cut(explained(err).Error(), "\n")
	return text
}

// comesBack says whether readings may come again after err.
func comesBack(err error) bool { return codeOf(err) == ExitUnreachable || codeOf(err) == ExitConflict }

// readKeys ends with the input, at the latest with the process: a read from a
// terminal cannot be called off.
func (l *live) readKeys(ctx context.Context) {
	defer close(l.keys)
	var board top.Keyboard
	buf := make([]byte, 64)
	for {
		n, err := l.s.env.Stdin.Read(buf)
		if err != nil {
			return
		}
		select {
		case l.keys <- board.Keys(buf[:n], n == len(buf)):
		case <-ctx.Done():
			return
		}
	}
}

// follow ends with ctx. Whether an error is the end, the loop decides: the client gives up at more of them.
func (l *live) follow(ctx context.Context) {
	for {
		var way transit
		for e, err := range l.s.client.Events(ctx, "") {
			if e.Stats == nil && err == nil {
				continue
			}
			if err != nil {
				way = transit{}
			} else if way.behind(e.Stats.At) > maxBehind {
				break // a new stream begins with the present
			}
			select {
			case l.news <- news{e.Stats, e.Start, err}:
			case <-ctx.Done():
				return
			}
		}
		select {
		case <-time.After(followAgain):
		case <-ctx.Done():
			return
		}
	}
}

// transit is the reading of a stream that was quickest on its way. The two machines' clocks need not agree.
type transit struct{ made, came time.Time }

// behind returns how much longer a reading has been on its way that comes now. The buffers of a slow line hold minutes of them.
func (t *transit) behind(made time.Time) time.Duration {
	d := time.Since(t.came) - made.Sub(t.made)
	if t.came.IsZero() || d < 0 {
		*t = transit{made, time.Now()}
		return 0
	}
	return d
}

func (l *live) order(o top.Order) {
	select {
	case l.orders <- errand{o, l.start}:
		l.pending++
	default:
		l.model.Settled(o, false)
		l.model.Told("the server is slow: earlier changes are still under way")
	}
}

// obey carries orders out, beside the drawing. It ends with ctx.
func (l *live) obey(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-l.orders:
			text, err := l.done(client.OnlyAt(ctx, e.start), e.order)
			select {
			case l.told <- outcome{e.order, text, err}:
			case <-ctx.Done():
				return
			}
		}
	}
}

// done carries an order out and says what came of it.
func (l *live) done(ctx context.Context, o top.Order) (text string, err error) {
	c, hold := l.s.client, &api.HoldRequest{Actor: l.s.actor, Reason: topReason}
	switch o.Verb {
	case top.Resize:
		text = fmt.Sprintf("%s: concurrency %d", o.Stage, o.To)
		var done *api.Written
		done, err = c.Write(ctx, "stages/"+o.Stage, 0, &api.Write{
			Actor: l.s.actor, Reason: topReason, Settings: map[string]json.RawMessage{"concurrency": json.RawMessage(strconv.Itoa(o.To))},
		})
		if err == nil && len(done.Owners) > 0 && done.Owners[0].From != nil {
			text += ", which ends the " + done.Owners[0].From.Kind + " of " + done.Owners[0].From.Actor
		}
	case top.Suspend:
		text = o.Stage + " is suspended"
		_, err = c.Suspend(ctx, o.Stage, hold)
	case top.Resume:
		text = o.Stage + " runs"
		var left []api.Hold
		if left, err = c.ResumeStage(ctx, o.Stage, hold); len(left) > 0 {
			text = o.Stage + " is still suspended by " + left[0].By
		}
	case top.Nothing, top.Quit:
	}
	return text, err
}
