package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

const historyPage = 1000

func newHistory(env *Env) *cobra.Command {
	limit := 0
	cmd := &cobra.Command{
		Use:     "history",
		Short:   "Shows who changed what, when and why",
		Long:    "Shows who changed what, when and why, the latest last. The program remembers a\nbounded number of changes.",
		Example: "  sedactl history --limit 5",
		Args:    atMost(0),
	}
	cmd.Flags().IntVar(&limit, "limit", 50, "how many of the latest changes; 0 is all of them")
	return remote(env, cmd, func(ctx context.Context, s *session, _ []string) error {
		if limit < 0 {
			return misused("--limit is %d, must be 0 or more", limit)
		}
		a, entries, err := wholeHistory(ctx, s.client, limit)
		if err != nil {
			return err
		}
		return s.show(a, func() []table.Line {
			if len(entries) == 0 {
				return []table.Line{table.Text("nothing was changed through the API")}
			}
			lines := make([]table.Line, len(entries))
			for i := range entries {
				lines[i] = entryLine(&entries[i])
			}
			return lines
		})
	})
}

// wholeHistory reads all pages and returns the latest changes, up to limit above
// 0, with the answer that has them in one page.
func wholeHistory(ctx context.Context, c *client.Client, limit int) (*client.Answer, []api.Entry, error) {
	a := &client.Answer{}
	entries, sent := []api.Entry{}, []json.RawMessage{}
	for after := uint64(0); ; {
		page, err := c.History(client.Keep(client.OnlyAt(ctx, a.Start), a), after, historyPage) // each run numbers its own
		if err != nil {
			return nil, nil, err
		}
		var same struct {
			Entries []json.RawMessage `json:"entries"`
		}
		if err := json.Unmarshal(a.Body, &same); err != nil {
			return nil, nil, fmt.Errorf("read the history: %w", err)
		}
		entries, sent = append(entries, page.Entries...), append(sent, same.Entries...)
		if len(page.Entries) < historyPage {
			break
		}
		after = page.Entries[historyPage-1].Seq
	}
	if over := len(entries) - limit; limit > 0 && over > 0 {
		entries, sent = entries[over:], sent[over:]
	}
	return a, entries, replace(a, "entries", sent)
}

// entryLine tells of a change in a line.
func entryLine(e *api.Entry) table.Line {
	who := e.Actor
	if e.Identity != "" && e.Identity != e.Actor {
		who += " (as " + e.Identity + ")"
	}
	var text strings.Builder
	if e.Action == "set" && len(e.Changes) == 0 { // who owns the setting may have changed
		text.WriteString(" (no value changed)")
	}
	for _, c := range e.Changes {
		fmt.Fprintf(&text, " %s %s -> %s", c.Setting, plain(c.From), plain(c.To))
		if c.Note != "" {
			fmt.Fprintf(&text, " (%s)", c.Note)
		}
	}
	if e.Detail != "" {
		fmt.Fprintf(&text, " (%s)", e.Detail)
	}
	return table.Line{
		{Text: fmt.Sprintf("%s  #%d  ", stamp(e.At), e.Seq), Style: table.Dim}, // the number is for watch --after
		{Text: table.Clean(who + "  " + e.Action + " " + e.Resource)},
		{Text: table.Clean(text.String()), Style: table.Green},
		{Text: table.Clean("  " + e.Reason), Style: table.Dim},
	}
}

func newWatch(env *Env) *cobra.Command {
	stats, after, limit := false, "", 0
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Prints changes as they happen",
		Long: `Prints changes and changes of state as they happen, until it is interrupted. It
goes on by itself when the connection breaks, and misses no change that the
program still remembers. But changes of state are not remembered: it says on
standard error since when some may be missing, and if the program has restarted.
With -o json each event is a line of its own, with -o yaml a document that begins
with ---.

Changes are numbered anew when the program restarts. A number for --after from
before that passes over changes of the new run, and watch cannot tell: use 0 then.`,
		Example: "  sedactl watch\n  sedactl watch --stats -o json | jq 'select(.event == \"stats\") | .data.bus.pending'",
		Args:    atMost(0),
	}
	cmd.Flags().BoolVar(&stats, "stats", false, "also print statistics each second")
	cmd.Flags().StringVar(&after, "after", "", "begin behind the change with this number; 0 is the whole history")
	cmd.Flags().IntVar(&limit, "limit", 0, "end after so many events; 0 is never")
	return remote(env, cmd, func(ctx context.Context, s *session, _ []string) error {
		if limit < 0 {
			return misused("--limit is %d, must be 0 or more", limit)
		}
		return s.watch(ctx, after, stats, limit)
	})
}

// watch prints the events behind the change after, up to limit above 0.
func (s *session) watch(ctx context.Context, after string, stats bool, limit int) error {
	printed, trouble, run := 0, "", ""
	var last error
	var heard time.Time // by the program's clock: on a slow line, events that were on their way are lost too
	for e, err := range s.client.Events(ctx, after) {
		if err == nil && last != nil && !heard.IsZero() {
			say(s.env.Stderr, "sedactl: connected again; changes of state since %s may be missing, see sedactl get\n",
				stamp(heard))
		}
		if last = err; err != nil {
			if text := firstLine(err); goesOn(err) && text != trouble {
				trouble = text // once, however long it lasts
				say(s.env.Stderr, "sedactl: %s; trying again\n", text)
			}
			continue
		}
		s.sayIfOtherRun(run, e.Start)
		trouble, run = "", e.Start
		if e.Stats != nil {
			heard = e.Stats.At
		}
		if e.Kind == api.EventStats && !stats {
			continue
		}
		if err := s.event(&e); err != nil {
			return err
		}
		if printed++; printed == limit {
			return nil
		}
	}
	if context.Cause(ctx) != nil {
		return &failure{nil, ExitCut}
	}
	return last
}

// sayIfOtherRun compares the run of the program that has sent an event with that of the one before, if any.
func (s *session) sayIfOtherRun(before, now string) {
	if before != "" && now != before {
		say(s.env.Stderr, "sedactl: the program has restarted, or another replica answers: it has none of the changes above\n")
	}
}

// goesOn says whether a stream of events is asked for again after err, for as long as that lasts.
func goesOn(err error) bool {
	p, refused := errors.AsType[*api.Problem](err)
	return shutsDown(err) || refused && p.Reason == api.TooMany || errors.Is(err, client.ErrUnreachable)
}

// event prints one event of the stream.
func (s *session) event(e *client.Event) error {
	if s.form != formTable {
		data := e.Data
		if !json.Valid(data) { // of a kind that is not known yet
			data, _ = json.Marshal(string(data)) //nolint:errchkjson // a text
		}
		return s.next(struct {
			Event string          `json:"event"`
			ID    string          `json:"id,omitempty"`
			Data  json.RawMessage `json:"data"`
		}{e.Kind, e.ID, data})
	}
	return s.print(eventLines(e)...)
}

func eventLines(e *client.Event) []table.Line {
	switch {
	case e.Change != nil:
		return []table.Line{entryLine(e.Change)}
	case e.State != nil:
		why := e.State.Reason
		switch {
		case e.State.By == "":
		case e.State.State == "resumed": // it may have run out, or somebody else has lifted it
			why = "the hold of " + e.State.By + " has ended"
		default:
			why = "by " + e.State.By + ": " + why
		}
		return []table.Line{{{Text: stamp(e.State.At) + "  ", Style: table.Dim}, {Text: table.Clean(e.State.Resource + " is " + e.State.State + "  "), Style: table.Yellow}, {Text: table.Clean(why), Style: table.Dim}}}
	case e.Lost != nil:
		return []table.Line{{{Text: table.Count(e.Lost.Lost) + " earlier changes are no longer remembered", Style: table.Yellow}}}
	case e.Stats != nil:
		var parts []string
		for i := range e.Stats.Stages {
			v := &e.Stats.Stages[i]
			running := fmt.Sprintf("%d/%d running", v.InFlight, v.Concurrency)
			if v.Pull {
				running = fmt.Sprintf("%d pulled", v.InFlight)
			}
			parts = append(parts, fmt.Sprintf("%s %d/%d waiting %s", v.Name, v.Depth, v.Capacity, running))
		}
		return []table.Line{{{Text: stamp(e.Stats.At) + "  ", Style: table.Dim}, {Text: table.Clean(strings.Join(parts, "  "))}}}
	}
	return []table.Line{table.Text(table.Clean(e.Kind + " " + string(e.Data)))}
}

func newAdvice(env *Env) *cobra.Command {
	return remote(env, &cobra.Command{
		Use:   "advice [STAGE]",
		Short: "Says which concurrency the load asks for",
		Long: `Says how busy the handlers of a stage, or of all stages, have been in the last ten
to twenty seconds, and the concurrency with which they would be busy for 80 % of
the time. It changes nothing.`,
		Example:           "  sedactl advice parse",
		Args:              atMost(1),
		ValidArgsFunction: completeStage(env),
	}, func(ctx context.Context, s *session, args []string) error {
		if len(args) == 0 {
			var a client.Answer
			all, err := s.client.Stages(client.Keep(ctx, &a))
			if err != nil {
				return err
			}
			ctx = client.OnlyAt(ctx, a.Start) // the stages of several replicas make no pipeline
			for i := range all.Stages {
				args = append(args, all.Stages[i].Name)
			}
		}
		advice, answers := make([]*api.Advice, len(args)), make([]*client.Answer, len(args))
		for i, stage := range args {
			var err error
			answers[i] = &client.Answer{}
			if advice[i], err = s.client.Advice(client.Keep(ctx, answers[i]), stage); err != nil {
				return err
			}
		}
		return s.showAll(answers, func() []table.Line { return adviceLines(advice) })
	})
}

func adviceLines(advice []*api.Advice) []table.Line {
	columns := []table.Column{
		{Title: "STAGE"},
		{Title: "OFFERED/s", Right: true},
		{Title: "DONE/s", Right: true},
		{Title: "WAIT p99", Right: true},
		{Title: "SERVICE", Right: true},
		{Title: "BUSY", Right: true},
		{Title: "CONCURRENCY", Right: true},
		{Title: "FOR 80 %", Right: true},
		{Title: "LAST SHED BY"},
		{Title: "RESTS ON"},
	}
	var rows [][]table.Span
	for _, a := range advice {
		wanted := "?"
		if a.For80 > 0 {
			wanted = table.Count(a.For80)
		}
		row := cells(a.Stage, table.Rate(a.Offered), table.Rate(a.Drain), short(a.WaitP99), short(a.Service), fmt.Sprintf("%.0f%%", a.Utilisation*100),
			table.Count(a.Concurrency), wanted, a.LastRefused, a.Why)
		if a.For80 > a.Concurrency {
			row[7].Style = table.Yellow
		}
		rows = append(rows, row)
	}
	return grid(columns, rows, "the bus has no stages")
}

func newInFlight(env *Env) *cobra.Command {
	return remote(env, &cobra.Command{
		Use:               "inflight STAGE",
		Short:             "Lists what is in the handlers of a stage",
		Long:              "Lists what is in the handlers of a stage, or with pull consumers, oldest first.\nWhat a topic has in flight is listed by its subscribers.",
		Example:           "  sedactl inflight store",
		Args:              needs(1, 1, needsStage),
		ValidArgsFunction: completeStage(env),
	}, func(ctx context.Context, s *session, args []string) error {
		var a client.Answer
		got, err := s.client.InFlight(client.Keep(ctx, &a), args[0])
		if err != nil {
			return err
		}
		return s.show(&a, func() []table.Line {
			if len(got.InFlight) == 0 && s.isTopic(ctx, args[0]) {
				return []table.Line{table.Text(args[0] + " is a topic: ask its subscribers, which sedactl graph shows")}
			}
			var rows [][]table.Span
			for _, f := range got.InFlight {
				note := ""
				if f.Overdue {
					note = "cancelled, or over its time limit"
				}
				rows = append(rows, cells(f.ID, short(f.Age), strconv.Itoa(f.Attempt), note))
			}
			return grid([]table.Column{{Title: "ID"}, {Title: "FOR", Right: true}, {Title: "ATTEMPT", Right: true}, {Title: ""}}, rows, "nothing is in flight there")
		})
	})
}

// isTopic says whether a stage is known to be one.
func (s *session) isTopic(ctx context.Context, stage string) bool {
	d, err := s.client.Stage(ctx, stage)
	return err == nil && d.Stage.Topic
}

func newCancel(env *Env) *cobra.Command {
	reason := ""
	cmd := &cobra.Command{
		Use:     "cancel STAGE ID",
		Short:   "Cancels the context of one handler call",
		Long:    "Cancels the context of the handler call that has envelope ID, as sedactl inflight\nlists it. If the handler then fails, the envelope is dropped: there is no retry and\nno dead letter. One that a pull consumer has is dropped at once.",
		Example: `  sedactl cancel store 4711 -m "hangs"`,
		Args:    needs(2, 2, "name a stage and an id from sedactl inflight"),
	}
	addReason(cmd, &reason)
	return remote(env, cmd, func(ctx context.Context, s *session, args []string) error {
		if err := needReason(reason); err != nil {
			return err
		}
		var a client.Answer
		if err := s.client.Cancel(client.Keep(ctx, &a), args[0], args[1], s.actor, reason); err != nil {
			return err
		}
		return s.show(&a, func() []table.Line {
			return []table.Line{table.Text("it is cancelled, and dropped without a retry or a dead letter unless its handler still succeeds")}
		})
	})
}

// stamp writes a time of the API in the reader's zone.
func stamp(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05") }
