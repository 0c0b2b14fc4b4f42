package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/client"
)

func newOpenAPI(env *Env) *cobra.Command {
	return remote(env, &cobra.Command{
		Use:     "openapi",
		Short:   "Prints the server's description of its API",
		Long:    "Prints the server's description of its API: OpenAPI 3.1, as JSON unless -o yaml\nsays otherwise.",
		Example: "  sedactl openapi -o yaml",
		Args:    atMost(0),
	}, func(ctx context.Context, s *session, _ []string) error {
		doc, err := s.client.OpenAPI(ctx)
		if err != nil {
			return err
		}
		return s.raw(doc)
	})
}

func newWhoAmI(env *Env) *cobra.Command {
	return remote(env, &cobra.Command{
		Use:     "whoami",
		Short:   "Says who the server takes you for",
		Long:    "Says who the server takes you for, and what you may do.",
		Example: "  sedactl whoami",
		Args:    atMost(0),
	}, func(ctx context.Context, s *session, _ []string) error {
		var a client.Answer
		me, err := s.client.Me(client.Keep(ctx, &a))
		if err != nil {
			return err
		}
		return s.show(&a, func() []table.Line {
			payloads := "no"
			if me.Payloads {
				payloads = "yes"
			}
			return pairs("server", s.client.Server(), "bus", me.Bus, "name", me.Name, "role", me.Role, "sees payloads", payloads, "writes as", s.actor)
		})
	})
}

var shells = []string{"bash", "zsh", "fish", "powershell"}

func newCompletion() *cobra.Command {
	return &cobra.Command{
		Use:   "completion SHELL",
		Short: "Prints what makes a shell complete commands",
		Long: `Prints what makes bash, zsh, fish or powershell complete commands, flags, and the
names of stages and settings, which it asks the server for.`,
		Example:               "  source <(sedactl completion bash)\n  sedactl completion fish > ~/.config/fish/completions/sedactl.fish",
		DisableFlagsInUseLine: true,
		ValidArgs:             shells,
		Args:                  needs(1, 1, "name a shell: "+strings.Join(shells, ", ")),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !slices.Contains(shells, args[0]) {
				return fmt.Errorf("%q is none of %s", args[0], strings.Join(shells, ", "))
			}
			root, w := cmd.Root(), cmd.OutOrStdout()
			return failed(map[string]func(io.Writer) error{
				"bash":       func(w io.Writer) error { return root.GenBashCompletionV2(w, true) },
				"zsh":        root.GenZshCompletion,
				"fish":       func(w io.Writer) error { return root.GenFishCompletion(w, true) },
				"powershell": root.GenPowerShellCompletionWithDesc,
			}[args[0]](w))
		},
	}
}

// errNoCommand is for commands that only group others.
var errNoCommand = errors.New("no command given")

// completionTime bounds what a shell waits for a server when it completes.
const completionTime = time.Second

type completer func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective)

// completed asks the server for the words that complete a command line. A
// server that does not answer completes nothing.
func completed(env *Env, words func(ctx context.Context, c *client.Client, args []string) []string) completer {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		s, err := newSession(env, cmd, nil)
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer s.client.Close()
		ctx, cancel := context.WithTimeout(context.Background(), completionTime)
		defer cancel()
		return words(ctx, s.client, args), cobra.ShellCompDirectiveNoFileComp
	}
}

func stageNames(ctx context.Context, c *client.Client) (names []string) {
	all, err := c.Stages(ctx)
	if err != nil {
		return nil
	}
	for i := range all.Stages {
		names = append(names, all.Stages[i].Name)
	}
	return names
}

func completeStage(env *Env) completer {
	return completed(env, func(ctx context.Context, c *client.Client, args []string) []string {
		if len(args) > 0 {
			return nil
		}
		return stageNames(ctx, c)
	})
}

func resourceNames(ctx context.Context, c *client.Client) []string {
	names := []string{"bus"}
	for _, n := range stageNames(ctx, c) {
		for _, name := range []string{n, n + "/credit", n + "/shedder"} {
			if full := "stages/" + name; resource(name) != full { // of a stage that is called bus or stages
				name = full
			}
			names = append(names, name)
		}
	}
	return names
}

func completeResource(env *Env) completer {
	return completed(env, func(ctx context.Context, c *client.Client, args []string) []string {
		if len(args) > 0 {
			return nil
		}
		return resourceNames(ctx, c)
	})
}

func completeSetting(env *Env) completer {
	ask := completed(env, func(ctx context.Context, c *client.Client, args []string) (names []string) {
		if len(args) == 0 {
			return resourceNames(ctx, c)
		}
		r, err := c.Settings(ctx, resource(args[0]))
		if err != nil {
			return nil
		}
		for name, v := range r.Settings {
			names = append(names, name+"=\tis "+plain(v.Value))
		}
		slices.Sort(names)
		return names
	})
	return func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
		words, d := ask(cmd, args, word)
		if len(args) > 0 {
			d |= cobra.ShellCompDirectiveNoSpace
		}
		return words, d
	}
}
