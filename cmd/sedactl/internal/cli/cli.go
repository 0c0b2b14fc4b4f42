// Package cli is the command line of sedactl: data goes to standard output,
// errors to standard error, and the exit code says how it went.
package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
)

// Env is the world around the command, so that tests can give it another.
type Env struct {
	Args   []string // without the name of the program
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	Getenv func(name string) string
	// Notify returns the channel of interrupts, and what stops them from coming, however often it is called.
	// Interrupts are SIGINT, SIGTERM and the signals that it is given.
	Notify func(also ...os.Signal) (interrupts <-chan os.Signal, stop func())
	// Size returns the columns and lines of the terminal that w is, and false if
	// it is none.
	Size func(w io.Writer) (width, height int, ok bool)
	// Raw makes the terminal that Stdin is pass on each key at once.
	Raw func() (restore func(), err error)
	// Continued returns the channel that tells when the process goes on after it was stopped, and
	// what ends that. It may be nil.
	Continued func() (again <-chan os.Signal, stop func())
}

// Process returns the world of this process.
func Process() Env {
	return Env{
		Args: os.Args[1:], Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Getenv: os.Getenv,
		Notify: notify, Size: terminalSize, Raw: rawTerminal, Continued: continued,
	}
}

func rawTerminal() (restore func(), err error) {
	fd := int(os.Stdin.Fd())
	old, err := term.MakeRaw(fd)
	if err != nil {
		return nil, err
	}
	return func() { _ = term.Restore(fd, old) }, nil // the terminal may be gone
}

func notify(also ...os.Signal) (interrupts <-chan os.Signal, stop func()) {
	c := make(chan os.Signal, 2) // one to drain, one to cut
	signal.Notify(c, append([]os.Signal{os.Interrupt, syscall.SIGTERM}, also...)...)
	return c, func() { signal.Stop(c) }
}

func terminalSize(w io.Writer) (width, height int, ok bool) {
	f, isFile := w.(*os.File)
	if !isFile {
		return 0, 0, false
	}
	width, height, err := term.GetSize(int(f.Fd()))
	return cmp.Or(width, 80), cmp.Or(height, 24), err == nil // a serial line, or one that a script has made, tells 0
}

// Main runs the command and returns the exit code.
func Main(env Env) int {
	root := newRoot(&env)
	out := &watched{w: env.Stdout}
	root.SetOut(out)
	cmd, err := root.ExecuteC()
	if out.err != nil {
		err = failed(out.err)
	}
	if err == nil {
		return ExitOK
	}
	if f, ok := errors.AsType[*failure](err); ok {
		if f.err != nil {
			say(env.Stderr, "sedactl: %v%s\n", f.err, inDoubt(cmd, f))
		}
		return f.code
	}
	// Everything else is what the parser of the command line complains about.
	say(env.Stderr, "sedactl: %v\n\n%s", err, usage(cmd, err))
	return ExitUsage
}

// watched remembers the first error of writing. Cobra drops that of help and
// completions, and that of --version would pass for a fault of the command line.
type watched struct {
	w   io.Writer
	err error
}

func (w *watched) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	if w.err == nil {
		w.err = err
	}
	return n, err
}

// usage is short where a long one would hide what is wrong.
func usage(cmd *cobra.Command, err error) string {
	help := strings.TrimSpace("sedactl help " + strings.TrimPrefix(strings.TrimPrefix(cmd.CommandPath(), "sedactl"), " "))
	switch {
	case cmd.HasSubCommands() && !errors.Is(err, errNoCommand):
		return fmt.Sprintf("%q lists the commands.\n", help)
	case !cmd.HasSubCommands():
		return fmt.Sprintf("Usage:\n  %s\n\n%q tells more.\n", cmd.UseLine(), help)
	}
	return cmd.UsageString()
}

// say writes to standard error, where a failure has no one left to tell. Errors
// hold texts of the server, and so of others.
func say(w io.Writer, format string, args ...any) {
	lines := strings.Split(fmt.Sprintf(format, args...), "\n")
	for i, l := range lines {
		lines[i] = table.Clean(strings.ReplaceAll(l, "\t", " "))
	}
	_, _ = io.WriteString(w, strings.Join(lines, "\n")) // see above
}

// usageTemplate is how a command is used, in the terms of cobra.
const usageTemplate = `Usage:
  {{if .HasAvailableSubCommands}}{{.CommandPath}} command [flags]{{else}}{{.UseLine}}{{end}}
{{- if .HasAvailableSubCommands}}{{$all := .Commands}}{{range $group := .Groups}}

{{.Title}}{{range $all}}{{if and (eq .GroupID $group.ID) (or .IsAvailableCommand (eq .Name "help"))}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}{{if not .Groups}}

Commands:{{range $all}}{{if .IsAvailableCommand}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}

"sedactl help command" tells more of a command.
{{- else}}{{if .HasExample}}

Examples:
{{.Example}}{{end}}{{if .HasAvailableLocalFlags}}

Flags:
{{flagUsages .LocalFlags}}{{end}}{{if .Annotations.` + remoteMark + `}}

Flags of all commands that talk to a server:
{{flagUsages .InheritedFlags}}{{end}}
{{- end}}
`

// addTemplateFuncs writes to a table of cobra's that all commands share.
var addTemplateFuncs = sync.OnceFunc(func() { cobra.AddTemplateFunc("flagUsages", flagUsages) })

// flagUsages lists flags as pflag does, but without its "[=true|false]" behind every switch,
// which nobody needs to type and which pushes the explanations beyond 80 columns.
func flagUsages(flags *pflag.FlagSet) string {
	plain := &pflag.FlagSet{SortFlags: flags.SortFlags}
	flags.VisitAll(func(f *pflag.Flag) {
		shown := *f
		if f.Value.Type() == "bool" {
			shown.Value = struct{ pflag.Value }{f.Value} // without IsBoolFlag
		}
		plain.AddFlag(&shown)
	})
	return strings.TrimRight(plain.FlagUsages(), "\n")
}

// Groups of commands.
const (
	groupLook   = "look"
	groupChange = "change"
	groupRun    = "run"
	groupAbout  = "about"
)

// grouped puts commands into a group.
func grouped(id string, all ...*cobra.Command) []*cobra.Command {
	for _, c := range all {
		c.GroupID = id
	}
	return all
}

// onlyRemote refuses the flags of a server where there is none. A group such as dlq asks for a command instead.
func onlyRemote(cmd *cobra.Command, _ []string) error {
	if cmd.Annotations[remoteMark] != "" || cmd.HasSubCommands() ||
		cmd.Name() == cobra.ShellCompRequestCmd || cmd.Name() == cobra.ShellCompNoDescRequestCmd {
		return nil
	}
	var err error
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			err = fmt.Errorf("%s talks to no server and takes no --%s", cmd.Name(), f.Name)
		}
	})
	return err
}

func newRoot(env *Env) *cobra.Command {
	root := &cobra.Command{
		Use:   "sedactl",
		Short: "Looks at a running seda bus and changes its limits",
		Long: `sedactl looks at a running seda bus and changes its limits, through the tuning API
that the program serves: at 127.0.0.1:7030, unless --server or SEDA_SERVER names
another address. "sedactl demo --serve 127.0.0.1:7030" runs one to try.`,
		Version:               version(),
		SilenceErrors:         true,
		SilenceUsage:          true,
		DisableFlagsInUseLine: true,
		Args:                  knownCommand,
		RunE:                  func(*cobra.Command, []string) error { return errNoCommand },
	}
	root.SetVersionTemplate("{{.Version}}\n")
	addTemplateFuncs()
	root.SetUsageTemplate(usageTemplate)
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetArgs(append([]string{}, env.Args...)) // for nil cobra would read os.Args
	root.SetOut(env.Stdout)
	root.SetErr(env.Stderr)
	root.PersistentPreRunE = onlyRemote
	addOptions(root)
	root.AddGroup(
		&cobra.Group{ID: groupLook, Title: "Look at a running bus:"},
		&cobra.Group{ID: groupChange, Title: "Change it:"},
		&cobra.Group{ID: groupRun, Title: "Run something:"},
		&cobra.Group{ID: groupAbout, Title: "About:"},
	)
	root.AddCommand(grouped(groupLook, newGet(env), newTop(env), newWatch(env), newAdvice(env), newInFlight(env), newHistory(env), newGraph(env))...)
	root.AddCommand(grouped(groupChange, append(newHolds(env), newSet(env), newApply(env), newCancel(env), newLetters(env))...)...)
	root.AddCommand(grouped(groupRun, newAgent(env), newDebug(env), newDemo(env))...)
	root.AddCommand(grouped(groupAbout, newWhoAmI(env), newOpenAPI(env), newCompletion(), newVersion())...)
	root.SetHelpCommand(newHelp())
	root.SetHelpCommandGroupID(groupAbout)
	return root
}

// knownCommand complains about the name of a command that does not exist.
func knownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2
	hint := ""
	near := cmd.SuggestionsFor(args[0])
	if begun := slices.DeleteFunc(slices.Clone(near), func(name string) bool { return !strings.HasPrefix(name, args[0]) }); len(begun) > 0 {
		near = begun // better than what only looks alike
	}
	if len(near) > 0 {
		hint = ", do you mean " + strings.Join(near, " or ") + "?"
	}
	return fmt.Errorf("unknown command %q%s", args[0], hint)
}

func newHelp() *cobra.Command {
	return &cobra.Command{
		Use:                   "help [command]",
		Short:                 "Prints how a command is used",
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			if err != nil {
				return err
			}
			if len(rest) > 0 {
				return knownCommand(about, rest)
			}
			about.InitDefaultHelpFlag()
			return failed(about.Help())
		},
	}
}

func newVersion() *cobra.Command {
	form := ""
	cmd := &cobra.Command{
		Use:                   "version",
		Short:                 "Prints the version",
		Long:                  "Prints the version of sedactl, that of the Go which built it, and the platform.",
		Example:               "  sedactl version -o json",
		DisableFlagsInUseLine: true,
		Args:                  atMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkForm(form); err != nil {
				return err
			}
			text := []byte(version() + "\n")
			if form != formTable {
				body, err := json.Marshal(built())
				if err != nil {
					return failed(err)
				}
				if text, err = formatted(body, form); err != nil {
					return failed(err)
				}
			}
			_, err := cmd.OutOrStdout().Write(text)
			return failed(err)
		},
	}
	o := &options[optOutput]
	cmd.Flags().StringVarP(&form, o.flag, o.short, o.value, o.usage)
	return cmd
}

// build is what the program was built from and with.
type build struct {
	Version  string `json:"version"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func built() build {
	b := build{"(devel)", runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		b.Version = info.Main.Version
	}
	return b
}

// version tells the same in a line.
func version() string {
	b := built()
	return fmt.Sprintf("sedactl %s %s %s", b.Version, b.Go, b.Platform)
}
