package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// terms are the flags that writes of settings share.
type terms struct {
	reason, lease, hold, onExpiry string
	dryRun                        bool
}

func (t *terms) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.SortFlags = false
	addReason(cmd, &t.reason)
	flags.StringVar(&t.hold, "hold", "", "keep controllers off the settings for that long, 1s to 24h")
	flags.StringVar(&t.lease, "lease", "", "own the settings for that long, as controllers do, 1s to 24h")
	flags.StringVar(&t.onExpiry, "on-expiry", "", "what the end of a hold or lease does: keep or revert")
	flags.BoolVar(&t.dryRun, "dry-run", false, "have everything checked, and change nothing")
}

func addReason(cmd *cobra.Command, to *string) {
	cmd.Flags().StringVarP(to, "reason", "m", "", "why, for the history; required")
}

func needReason(reason string) error {
	if strings.TrimSpace(reason) == "" {
		return misused(`say why, for example -m "backlog after the deploy": the history keeps it`)
	}
	return nil
}

func (t *terms) write(s *session, settings map[string]json.RawMessage) *api.Write {
	return &api.Write{Actor: s.actor, Reason: t.reason, Settings: settings, Lease: t.lease, Hold: t.hold, OnExpiry: t.onExpiry, DryRun: t.dryRun}
}

func newSet(env *Env) *cobra.Command {
	t := &terms{}
	version := uint64(0)
	cmd := &cobra.Command{
		Use:   "set RESOURCE NAME=VALUE...",
		Short: "Changes settings while the program runs",
		Long: `Changes settings of a RESOURCE: all that are named, or none. They are in force
when the command ends. The value default goes back to what the program set itself.

` + resourceHelp,
		Example: `  sedactl set parse concurrency=8 -m "backlog"
  sedactl set parse capacity=2000 full=reject --hold 30m -m "keep the agent off"
  sedactl set parse/shedder mode=observe --dry-run -m "does it take that?"`,
		Args:              needs(2, -1, "name a resource and what to set, such as parse concurrency=8"),
		ValidArgsFunction: completeSetting(env),
	}
	t.add(cmd)
	cmd.Flags().Uint64Var(&version, "if-version", 0, "only if the settings are still at this version")
	return remote(env, cmd, func(ctx context.Context, s *session, args []string) error {
		settings, err := assignments(args[1:])
		if err != nil {
			return err
		}
		if err := needReason(t.reason); err != nil {
			return err
		}
		if version == 0 && cmd.Flags().Changed("if-version") { // which would be any version
			return misused("--if-version is 0, must be 1 or more")
		}
		var a client.Answer
		got, err := s.client.Write(client.Keep(ctx, &a), resource(args[0]), version, t.write(s, settings))
		if err != nil {
			return ofPart(resource(args[0]), err)
		}
		return s.show(&a, func() []table.Line { return writtenLines([]*api.Written{got}) })
	})
}

func assignments(args []string) (map[string]json.RawMessage, error) {
	out := map[string]json.RawMessage{}
	for _, arg := range args {
		name, text, ok := strings.Cut(arg, "=")
		if !ok || name == "" || text == "" {
			return nil, misused("%q is no setting with a value, such as concurrency=8", arg)
		}
		if _, twice := out[name]; twice {
			return nil, misused("%s is set twice", name)
		}
		v, err := valueOf(text)
		if err != nil {
			return nil, misused("%q: %v", arg, err)
		}
		out[name] = v
	}
	return out, nil
}

// decimal is a number as people write it: sign, zeros in front, whole part, fraction.
var decimal = regexp.MustCompile(`^(?:\+|(-))?(0*)(\d*)(?:\.(\d*))?$`)

// misspelt refuses a number that JSON does not take: sent as text it would be said to be none.
func misspelt(text string) error {
	m := decimal.FindStringSubmatch(text)
	if m == nil || m[2]+m[3]+m[4] == "" {
		return nil
	}
	meant := strings.TrimSuffix(m[1]+cmp.Or(m[3], "0")+"."+m[4], ".")
	if m[2] != "" && len(m[2]+m[3]) > 1 {
		return fmt.Errorf("a number has no zero in front: write %s", meant)
	}
	return fmt.Errorf("write that number as %s", meant)
}

// valueOf takes numbers as such and everything else as text.
func valueOf(text string) (json.RawMessage, error) {
	if text == "default" {
		return json.RawMessage("null"), nil
	}
	var n json.Number
	if !strings.HasPrefix(text, `"`) && json.Unmarshal([]byte(text), &n) == nil {
		return json.RawMessage(text), nil
	}
	if err := misspelt(text); err != nil {
		return nil, err
	}
	return json.Marshal(text)
}

// writtenLines tells what writes changed, or would.
func writtenLines(all []*api.Written) []table.Line {
	columns := []table.Column{{Title: "RESOURCE"}, {Title: "SETTING"}, {Title: "FROM", Right: true}, {Title: "TO", Right: true}}
	var rows [][]table.Span
	dry := false
	for _, w := range all {
		dry = dry || w.DryRun
		for _, c := range w.Changes {
			row := cells(w.Resource, c.Setting, plain(c.From), plain(c.To))
			row[3].Style = table.Green
			rows = append(rows, row)
		}
	}
	var notes, owners []table.Line
	for _, w := range all {
		of := ""
		if len(all) > 1 {
			of = w.Resource + " "
		}
		for _, c := range w.Changes {
			notes = append(notes, remark(of+c.Setting, c.Note)...)
		}
		for _, c := range w.Owners {
			owners = append(owners, table.Text(table.Clean(of+c.Setting+": "+ownedNow(c))))
		}
	}
	if len(rows)+len(owners) == 0 {
		return []table.Line{table.Text("nothing changes: these values are in force")}
	}
	lines := slices.Concat(grid(columns, rows, "no value changes"), notes, owners)
	if dry {
		lines = append(lines, table.Text("dry run: nothing was changed"))
	}
	return lines
}

// ownedNow tells who has a setting after a write, and who had it.
func ownedNow(c api.OwnerChange) string {
	text := "owned by " + cmp.Or(owner(c.To), "nobody, so it stays")
	if c.From != nil {
		text += "; before by " + owner(c.From)
	}
	return text
}

func newHolds(env *Env) []*cobra.Command {
	var out []*cobra.Command
	for _, v := range []struct {
		use, short, long, example string
		args                      cobra.PositionalArgs
		timed                     bool
		do                        func(context.Context, *client.Client, string, *api.HoldRequest) ([]api.Hold, error)
	}{
		{
			"pause", "Stops the admission to the bus", "Stops the admission to the bus: publishes are refused, what is inside goes on.",
			`  sedactl pause -m "database is down" --for 10m`, atMost(0), true,
			func(ctx context.Context, c *client.Client, _ string, h *api.HoldRequest) ([]api.Hold, error) {
				return c.Pause(ctx, h)
			},
		},
		{
			"suspend STAGE", "Keeps a stage from starting handlers",
			"Keeps a stage from starting handlers. What it holds stays, and more may come in\n" +
				"until it is full. Work that then waits in earlier stages becomes dead letters\nafter the hop_timeout of the stage it waits for: raise those to keep it.",
			`  sedactl suspend store -m "disk is full" --for 10m`, needs(1, 1, needsStage), true,
			func(ctx context.Context, c *client.Client, stage string, h *api.HoldRequest) ([]api.Hold, error) {
				return c.Suspend(ctx, stage, h)
			},
		},
		{
			"resume [STAGE]", "Ends a suspension of a stage, or the pause of the bus", "Lifts the actor's own hold on a stage, or without one the pause of the bus. Holds of\nothers stay, unless --holder names whose is to be lifted.",
			`  sedactl resume store -m "space again"`, atMost(1), false,
			func(ctx context.Context, c *client.Client, stage string, h *api.HoldRequest) ([]api.Hold, error) {
				if stage == "" {
					return c.Resume(ctx, h)
				}
				return c.ResumeStage(ctx, stage, h)
			},
		},
	} {
		h := &api.HoldRequest{}
		cmd := &cobra.Command{Use: v.use, Short: v.short, Long: v.long, Example: v.example, Args: v.args, ValidArgsFunction: completeStage(env)}
		addReason(cmd, &h.Reason)
		if v.timed {
			cmd.Flags().StringVar(&h.For, "for", "", "end by itself after this time; default until resume")
		} else {
			cmd.Flags().StringVar(&h.Holder, "holder", "", "whose hold is lifted; default the actor's own")
		}
		out = append(out, remote(env, cmd, func(ctx context.Context, s *session, args []string) error {
			if err := needReason(h.Reason); err != nil {
				return err
			}
			stage, what, free := "", "admission is paused", "admission is not paused"
			if len(args) > 0 {
				if args[0] == "" { // which would stand for the whole bus
					return misused("the name of the stage is empty; sedactl get lists them")
				}
				stage, what, free = args[0], args[0]+" is suspended", args[0]+" is not suspended"
			}
			h.Actor = s.actor
			var a client.Answer
			holds, err := v.do(client.Keep(ctx, &a), s.client, stage, h)
			if err != nil {
				return err
			}
			return s.show(&a, func() []table.Line {
				if len(holds) == 0 {
					return []table.Line{table.Text(free + " now: no hold is left")}
				}
				return holdLines(what, holds)
			})
		}))
	}
	return out
}
