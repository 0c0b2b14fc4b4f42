package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

func newLetters(env *Env) *cobra.Command {
	dlq := &cobra.Command{
		Use:   "dlq",
		Short: "Looks at dead letters, sends them back, deletes them",
		Long: `Looks at dead letters: what handlers have given up. Each can be sent back to the
stage where it failed, or deleted.`,
		Args: knownCommand,
		RunE: func(*cobra.Command, []string) error { return errNoCommand },
	}
	dlq.AddCommand(newLettersList(env), newLettersShow(env), newRedrive(env), newPurge(env))
	return dlq
}

func addFilter(cmd *cobra.Command, stage, why, text *string) {
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(stage, "stage", "", "only those that failed there")
	flags.StringVar(why, "letter-reason", "", "only those with this reason, such as handler")
	flags.StringVar(text, "text", "", "only those whose error holds this text")
}

func newLettersList(env *Env) *cobra.Command {
	f := client.LettersFilter{}
	cmd := &cobra.Command{
		Use:     "ls",
		Short:   "Lists dead letters, oldest first",
		Long:    "Lists dead letters, oldest first.",
		Example: "  sedactl dlq ls --stage store --text timeout",
		Args:    atMost(0),
	}
	addFilter(cmd, &f.Stage, &f.Reason, &f.Text)
	cmd.Flags().StringVar(&f.After, "after", "", "go on where the last line of a list says; not an ID")
	cmd.Flags().IntVar(&f.Limit, "limit", 100, "how many at most, 1 to 1000")
	return remote(env, cmd, func(ctx context.Context, s *session, _ []string) error {
		if f.Limit == 0 { // the client would leave it out; elsewhere it means all
			return misused("--limit is 0, must be 1 to 1000; the last line of a list says how to go on")
		}
		var a client.Answer
		page, err := s.client.Letters(client.Keep(ctx, &a), f)
		if err != nil {
			return err
		}
		if len(page.Letters) == 0 {
			if err := s.unknownStage(ctx, f.Stage); err != nil {
				return err
			}
		}
		return s.show(&a, func() []table.Line {
			var rows [][]table.Span
			for i := range page.Letters {
				l := &page.Letters[i]
				rows = append(rows, cells(l.ID, l.Stage, l.Reason, strconv.Itoa(l.Attempts), strconv.Itoa(l.Redrives), stamp(l.Last), table.Short(l.Error, 80)))
			}
			columns := []table.Column{{Title: "ID"}, {Title: "STAGE"}, {Title: "REASON"}, {Title: "ATTEMPTS", Right: true}, {Title: "REDRIVES", Right: true}, {Title: "FAILED"}, {Title: "ERROR"}}
			lines := grid(columns, rows, "there are no dead letters, or none of that kind")
			if page.Next != "" {
				lines = append(lines, table.Text("there may be more: --after "+page.Next))
			}
			return lines
		})
	})
}

// unknownStage returns an error if there is no stage of that name: a filter that
// finds nothing is right, and one with a slip of the pen looks like it.
func (s *session) unknownStage(ctx context.Context, stage string) error {
	if stage == "" {
		return nil
	}
	_, err := s.client.Stage(ctx, stage)
	if codeOf(err) == ExitNotFound {
		return err
	}
	return nil
}

func newLettersShow(env *Env) *cobra.Command {
	content := false
	cmd := &cobra.Command{
		Use:     "show ID",
		Short:   "Shows one dead letter",
		Long:    "Shows one dead letter; with --content what it holds instead, as far as the program shows it.",
		Example: "  sedactl dlq show 4711 --content",
		Args:    needs(1, 1, "name a letter by its id from sedactl dlq ls"),
	}
	cmd.Flags().BoolVar(&content, "content", false, "show payload and headers; needs the right to see them")
	return remote(env, cmd, func(ctx context.Context, s *session, args []string) error {
		var a client.Answer
		ctx = client.Keep(ctx, &a)
		if content {
			c, err := s.client.Content(ctx, args[0])
			if err != nil {
				return err
			}
			return s.show(&a, func() []table.Line { return contentLines(c) })
		}
		l, err := s.client.Letter(ctx, args[0])
		if err != nil {
			return err
		}
		return s.show(&a, func() []table.Line {
			return pairs("id", l.ID, "stage", l.Stage, "came from", l.From, "reason", l.Reason, "error", l.Error, "attempts", strconv.Itoa(l.Attempts),
				began(l), stamp(l.First), "given up", stamp(l.Last), "still to visit", strings.Join(l.Slip, ", "), "redrives", strconv.Itoa(l.Redrives), "payload", l.Payload)
		})
	})
}

// began says what happened at l.First. After a failed hop the letter has never been in its stage.
func began(l *api.Letter) string {
	switch {
	case l.From == "":
		return "entered stage"
	case l.Reason == reason.HopTimeout.String():
		return "parked"
	}
	return "entered " + table.Clean(l.From)
}

func contentLines(c *api.Content) []table.Line {
	size := fmt.Sprintf("%d bytes", c.Size)
	if c.Size < 0 {
		size = ""
	}
	lines := pairs("type", c.Type, "size", size, "payload", string(c.Payload))
	for _, name := range slices.Sorted(maps.Keys(c.Headers)) {
		lines = append(lines, pairs("header "+name, c.Headers[name])...)
	}
	if c.Redacted {
		lines = append(lines, table.Line{{Text: "the program shows no more than this", Style: table.Yellow}})
	}
	return lines
}

// pairs lists names with their values; those without one are left out.
func pairs(all ...string) (lines []table.Line) {
	for i := 0; i+1 < len(all); i += 2 {
		if all[i+1] != "" {
			lines = append(lines, table.Line{{Text: fmt.Sprintf("%-15s ", all[i]), Style: table.Dim}, {Text: table.Clean(all[i+1])}})
		}
	}
	return lines
}

func newRedrive(env *Env) *cobra.Command {
	var how api.LettersRequest
	cmd, run := lettersWrite("redrive", "Sends dead letters back to where they failed",
		"Sends dead letters back to the stage where they failed, oldest first. What finds no\nroom stays a dead letter.",
		`  sedactl dlq redrive 4711 -m "a try"
  sedactl dlq redrive --stage store --rate 50 -m "database is back"`,
		func(ctx context.Context, c *client.Client, q *api.LettersRequest) (*api.LettersDone, error) {
			q.Rate, q.Delay, q.MaxRedrives, q.As = how.Rate, how.Delay, how.MaxRedrives, how.As
			return c.Redrive(ctx, q)
		})
	cmd.Flags().Float64Var(&how.Rate, "rate", 0, "how many a second at most; 0 is all at once")
	cmd.Flags().StringVar(&how.Delay, "delay", "", "how long each waits before it is started, such as 10s")
	cmd.Flags().IntVar(&how.MaxRedrives, "max-redrives", 0, "leave those that were sent back so often; 0 is no bound")
	cmd.Flags().StringVar(&how.As, "as", "", "keep-id (default), new-id, or all-new without the idempotency key")
	return remote(env, cmd, run)
}

func newPurge(env *Env) *cobra.Command {
	cmd, run := lettersWrite("purge", "Deletes dead letters",
		"Deletes dead letters permanently.",
		`  sedactl dlq purge --stage store --text "no such user" -m "cannot be fixed"`,
		func(ctx context.Context, c *client.Client, q *api.LettersRequest) (*api.LettersDone, error) {
			return c.Purge(ctx, q)
		})
	return remote(env, cmd, run)
}

// lettersWrite makes what redrive and purge have in common.
func lettersWrite(name, short, long, example string, do func(context.Context, *client.Client, *api.LettersRequest) (*api.LettersDone, error),
) (*cobra.Command, func(context.Context, *session, []string) error) {
	q, all := &api.LettersRequest{}, false
	cmd := &cobra.Command{Use: name + " [ID]", Short: short, Long: long, Example: example, Args: atMost(1)}
	addFilter(cmd, &q.Stage, &q.Why, &q.Text)
	cmd.Flags().BoolVar(&all, "all", false, "all dead letters; needed where nothing else says which")
	cmd.Flags().IntVar(&q.Limit, "limit", 0, "how many at most; 0 is all of them")
	addReason(cmd, &q.Reason)
	return cmd, func(ctx context.Context, s *session, args []string) error {
		if len(args) > 0 {
			q.ID = args[0]
		}
		if err := checkChoice(cmd, args, all); err != nil {
			return err
		}
		if err := needReason(q.Reason); err != nil {
			return err
		}
		q.Actor = s.actor
		var a client.Answer
		done, err := do(client.Keep(ctx, &a), s.client, q)
		if err != nil {
			return err
		}
		if done.Redriven+done.Refused+done.Skipped+done.Purged == 0 {
			if q.ID != "" {
				return noLetter(q)
			}
			if err := s.unknownStage(ctx, q.Stage); err != nil {
				return err
			}
		}
		if err := s.show(&a, func() []table.Line {
			if name == "purge" {
				return []table.Line{table.Text(table.Count(done.Purged) + " deleted")}
			}
			sent := table.Count(done.Redriven) + " sent back"
			if done.Skipped > 0 {
				sent += ", " + table.Count(done.Skipped) + " left because of --max-redrives"
			}
			return []table.Line{table.Text(sent)}
		}); err != nil {
			return err
		}
		if done.Refused > 0 {
			return &failure{fmt.Errorf("%s could not be sent back and are still dead letters, unless evicted or removed meanwhile: %s", table.Count(done.Refused), done.Error), ExitFailure}
		}
		return nil
	}
}

// noLetter does not deny a letter that only a filter beside its ID has left out.
func noLetter(q *api.LettersRequest) error {
	kind := ""
	if q.Stage+q.Why+q.Text != "" {
		kind = " of that kind"
	}
	return &failure{fmt.Errorf("there is no dead letter%s with the id %s%s", kind, q.ID, hint("sedactl dlq ls lists them")), ExitNotFound}
}

// checkChoice refuses what does not say which letters. An empty value would choose all, and is
// a variable that was not set more often than not.
func checkChoice(cmd *cobra.Command, args []string, all bool) error {
	named := len(args) > 0
	if named && args[0] == "" {
		return misused("the ID is empty: give one, or leave it out")
	}
	for _, name := range []string{"stage", "letter-reason", "text"} {
		f := cmd.Flag(name)
		if f.Changed && f.Value.String() == "" {
			return misused("--%s is empty: give a value, or leave it out", name)
		}
		named = named || f.Changed
	}
	if named == all {
		return misused("say which letters: an ID, --stage, --letter-reason or --text, or else --all")
	}
	return nil
}
