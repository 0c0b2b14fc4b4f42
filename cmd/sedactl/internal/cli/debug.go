package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/bundle"
	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

func newDebug(env *Env) *cobra.Command {
	debug := &cobra.Command{
		Use:   "debug",
		Short: "Collects what helps to find a fault",
		Long:  "Collects what helps to find a fault.",
		Args:  knownCommand,
		RunE:  func(*cobra.Command, []string) error { return errNoCommand },
	}
	debug.AddCommand(newBundle(env))
	return debug
}

func newBundle(env *Env) *cobra.Command {
	file, profiles, o := "", "", bundle.Options{}
	cmd := &cobra.Command{
		Use:   "bundle",
		Short: "Puts everything that is known of a running program into one archive",
		Long: `Puts everything that is known of a running program into one archive: statistics,
settings, history, what is in flight, dead letters without their content, and where
the program serves /debug/pprof/ the stacks of its goroutines, those that have
leaked, its memory and a profile of the processor. A README inside says what each
file is, and what was left out or could not be had.`,
		Example: "  sedactl debug bundle\n  sedactl debug bundle -f night.tar.gz --pprof http://127.0.0.1:6060",
		Args:    atMost(0),
	}
	flags := cmd.Flags()
	flags.StringVarP(&file, "file", "f", "", "the archive, which must not exist yet; default seda- with the time")
	flags.StringVar(&profiles, "pprof", "", "server that has /debug/pprof/, if it is another; - leaves profiles out")
	flags.DurationVar(&o.Profile, "profile", 10*time.Second, "how long the processor is profiled, 1s to 10s")
	flags.BoolVar(&o.Errors, "errors", false, "keep the texts of errors of dead letters; they may tell of users")
	return remote(env, cmd, func(ctx context.Context, s *session, _ []string) error {
		if o.Profile < time.Second || o.Profile > 10*time.Second {
			return misused("--profile is %v, must be from 1s to 10s", o.Profile)
		}
		if file == "-" {
			return misused("--file is -, must name a file: the archive is not written to the standard output")
		}
		o.Doing = func(what string) { say(env.Stderr, "sedactl: reading %s\n", what) }
		o.Warn = func(text string) { say(env.Stderr, "sedactl: %s\n", text) }
		switch profiles {
		case "":
			o.Profiles = s.client
		case "-":
		default:
			c, err := client.New(client.Config{Server: profiles}) // the token is not for others
			if err != nil {
				return misused("%s", strings.Replace(err.Error(), "client: invalid: Config.Server", "--pprof", 1))
			}
			defer c.Close()
			o.Profiles = c
		}
		if file == "" {
			file = "seda-" + time.Now().UTC().Format("20060102-150405") + ".tar.gz"
		}
		o.By = version()
		o.Summary = func(all *api.Stages) string {
			var b strings.Builder
			for _, l := range append(busLines(&all.Bus), stageLines(all.Stages)...) {
				b.WriteString(l.String() + "\n")
			}
			return b.String()
		}
		missing, err := writeBundle(ctx, s.client, file, o)
		if err != nil {
			return err
		}
		for _, m := range missing {
			say(env.Stderr, "sedactl: without %s\n", m)
		}
		if s.form != formTable {
			return s.value(map[string]string{"file": file})
		}
		return s.print(table.Text(file))
	})
}

// writeBundle leaves no file behind if it fails. Nor is there one while it collects: a terminal
// that hangs up ends the process without a chance to remove it.
func writeBundle(ctx context.Context, c *client.Client, file string, o bundle.Options) (missing []string, err error) {
	if err := writeNew(file, nil); err != nil { // known before the time is spent
		return nil, err
	}
	if err := os.Remove(file); err != nil {
		return nil, fmt.Errorf("make the archive: %w", err)
	}
	var archive bytes.Buffer
	if missing, err = bundle.Write(ctx, c, &archive, o); err != nil {
		return nil, err
	}
	return missing, writeNew(file, archive.Bytes())
}

// writeNew makes a file that does not exist yet, whole or not at all.
func writeNew(file string, data []byte) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600) //nolint:gosec // the user names the file
	if err != nil {
		return fmt.Errorf("make the archive: %w", err)
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("write the archive: %w", err), os.Remove(file))
	}
	return nil
}
