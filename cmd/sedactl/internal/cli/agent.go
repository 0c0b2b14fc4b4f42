package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/agent"
	"github.com/sedabus/seda/cmd/sedactl/internal/table"
)

const agentLong = `Holds the concurrency of stages to a policy, from outside the program and through
its tuning API alone. The policy is a file in YAML:

  stages:
    work:
      offered_load: 0.8   # or utilisation: 0.8, or wait: 50ms
      min: 2
      max: 64

offered_load is the work that arrives, refused or not, for each handler; utilisation
the share of the handlers that are busy; wait the mean time in the queue to stay
below. docs/sedactl.md tells of all fields.

The agent owns what it sets by a lease. When it is gone the program has its own
value again, thirty seconds later unless the policy says otherwise; an agent that is
started anew before goes on. A second agent is refused and stands by, and a person
takes a stage over with sedactl set --hold. It goes up at once and down when fewer
have done for a minute, and takes back handlers that got no more done.

It prints a line for each change and each trouble, of JSON with -o json and with
-o yaml a document that begins with ---. It runs until it is interrupted, which is an
orderly end.`

func newAgent(env *Env) *cobra.Command {
	file, dryRun := "", false
	cmd := &cobra.Command{
		Use:   "agent -f POLICY",
		Short: "Holds the concurrency of stages to a policy",
		Long:  agentLong,
		Example: `  sedactl agent -f policy.yaml --dry-run
  sedactl agent -f policy.yaml --actor shop-agent -o json`,
		Args: atMost(0),
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "file with the policy; - is standard input; required")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print what it would do, and change nothing")
	return remote(env, cmd, func(ctx context.Context, s *session, _ []string) error {
		if file == "" {
			return misused("name a file with -f")
		}
		raw, name, err := readFile(ctx, env, file)
		if err != nil {
			return err
		}
		p := &agent.Policy{}
		if err := decodeYAML(raw, p); err != nil {
			return misused("%s: %w", name, err)
		}
		if err := errors.Join(agent.WrittenZeros(raw), p.Complete()); err != nil {
			return misused("%s: %w", name, err)
		}
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		a := &agent.Agent{Policy: p, Client: s.client, Name: s.actor, DryRun: dryRun, Tell: func(e agent.Event) {
			if err := s.told(&e); err != nil {
				cancel(err) // nobody can hear it any more
			}
		}}
		does := "holds"
		if dryRun {
			does = "changes nothing, and says how it would hold"
		}
		say(env.Stderr, "sedactl: %s %s %s of %s to %s\n", s.actor, does, strings.Join(slices.Sorted(maps.Keys(p.Stages)), ", "), s.client.Server(), name)
		if err := a.Run(ctx); err != nil {
			return err
		}
		if cause := context.Cause(ctx); !errors.Is(cause, errInterrupted) {
			return cause
		}
		return nil
	})
}

// told prints an event of the agent.
func (s *session) told(e *agent.Event) error {
	if s.form != formTable {
		return s.next(e)
	}
	text, style := e.Text, table.Yellow
	if e.To != 0 {
		text, style = fmt.Sprintf("concurrency %d -> %d: %s", e.From, e.To, e.Text), table.Plain
	}
	return s.print(table.Line{{Text: stamp(e.At) + "  ", Style: table.Dim}, {Text: table.Clean(e.Stage + "  ")}, {Text: table.Clean(text), Style: style}})
}
