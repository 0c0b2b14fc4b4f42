package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/client"
)

// Forms of the output.
const (
	formTable = "table"
	formJSON  = "json"
	formYAML  = "yaml"
)

// session is one call of a command that talks to a server.
type session struct {
	env    *Env
	cmd    *cobra.Command
	client *client.Client
	actor  string
	form   string // of the output
	colour bool
}

// remote makes a command of one that talks to a server. forms are those that
// it has besides table, json and yaml.
func remote(env *Env, cmd *cobra.Command, run func(context.Context, *session, []string) error, forms ...string) *cobra.Command {
	cmd.DisableFlagsInUseLine = true
	cmd.Annotations = map[string]string{remoteMark: "yes"}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := refuseEmpty(cmd); err != nil {
			return err
		}
		s, err := newSession(env, cmd, forms)
		if err != nil {
			return err
		}
		defer s.client.Close()
		ctx, release := untilInterrupt(env)
		defer release()
		err = run(ctx, s, args)
		if u, ok := errors.AsType[*usageError](err); ok {
			return u.err
		}
		return failed(err)
	}
	return cmd
}

// refuseEmpty refuses flags that were given without a value, as by a variable
// that is not set: left out they mean all, for ever, somebody else, another bus, or another demo.
func refuseEmpty(cmd *cobra.Command) error {
	for _, name := range []string{"for", "hold", "lease", "holder", "stage", "letter-reason", "text", "delay", "on-expiry", "trace", "serve", "actor", configFlag} {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return fmt.Errorf("--%s is empty: give a value, or leave it out", name)
		}
	}
	// Without quotes such a variable is no word at all. These two take any text, so also a --dry-run behind them.
	for _, name := range []string{"reason", "actor"} {
		text, _ := cmd.Flags().GetString(name) // "" where the command has none
		if word := flagIn(cmd, text); word != "" {
			return fmt.Errorf("--%s has no value, and would take the flag %s for it: give a text that does not begin with that", name, word)
		}
	}
	return nil
}

// flagIn returns the flag of cmd that text would be if it stood alone, or "".
func flagIn(cmd *cobra.Command, text string) string {
	word, _, _ := strings.Cut(text, "=")
	if name, ok := strings.CutPrefix(word, "--"); ok && cmd.Flags().Lookup(name) != nil {
		return word
	}
	if len(word) > 1 && word[0] == '-' && !strings.Contains(word, " ") && cmd.Flags().ShorthandLookup(word[1:2]) != nil {
		return word[:2] // its value may follow at once
	}
	return ""
}

// remoteMark is the annotation of commands that the shared options are for.
const remoteMark = "remote"

// usageError is a fault of the command line that a command finds itself.
type usageError struct{ err error }

func (u *usageError) Error() string { return u.err.Error() }

func misused(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

const needsStage = "name a stage; sedactl get lists them"

// needs complains about a number of arguments with what to give; most below 0
// is no bound.
func needs(least, most int, what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) < least || most >= 0 && len(args) > most {
			return errors.New(what)
		}
		return nil
	}
}

// atMost complains about the first argument that is not for the command.
func atMost(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > n {
			return fmt.Errorf("%s takes no argument %q here", cmd.Name(), args[n])
		}
		return nil
	}
}

func newSession(env *Env, cmd *cobra.Command, forms []string) (*session, error) {
	c, err := configure(env, cmd)
	if err != nil {
		return nil, err
	}
	s := &session{env: env, cmd: cmd, actor: c.values[optActor], form: c.values[optOutput]}
	if err := checkForm(s.form, forms...); err != nil {
		return nil, err
	}
	if s.client, err = c.connect(); err != nil {
		return nil, err
	}
	_, _, terminal := env.Size(env.Stdout)
	s.colour = terminal && env.Getenv("NO_COLOR") == "" && env.Getenv("TERM") != "dumb"
	return s, nil
}

// checkForm refuses a form of the output that is none of the usual ones or more.
func checkForm(form string, more ...string) error {
	all := append([]string{formTable, formJSON, formYAML}, more...)
	if !slices.Contains(all, form) {
		return fmt.Errorf("--output is %q, must be one of %s", form, strings.Join(all, ", "))
	}
	return nil
}

// untilInterrupt returns a context that the first interrupt ends. The second one ends the
// process, which may be writing to a pipe that nobody reads.
func untilInterrupt(env *Env) (ctx context.Context, release func()) {
	ctx, cut := context.WithCancelCause(context.Background())
	signals, stop := env.Notify()
	over := make(chan struct{})
	go func() { // ends with release
		defer close(over)
		select {
		case <-ctx.Done():
		case <-signals:
			stop()
			cut(errInterrupted)
		}
	}()
	return ctx, func() {
		stop()
		cut(nil)
		<-over
	}
}

// readFile reads what -f names, and returns what messages call it. An error is a fault of the command line. An
// interrupt ends the wait: a terminal or a pipe may stay silent for ever.
func readFile(ctx context.Context, env *Env, file string) (raw []byte, name string, err error) {
	read := func() ([]byte, error) { return os.ReadFile(file) } //nolint:gosec // the user names the file
	if name = file; file == "-" {
		name, read = "standard input", func() ([]byte, error) { return io.ReadAll(env.Stdin) }
	}
	var got []byte
	done := make(chan error, 1)
	go func() { // ends with the input, at the latest with the process
		var err error
		got, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			return nil, name, &usageError{err}
		}
		return got, name, nil
	case <-ctx.Done():
		return nil, name, &failure{nil, ExitCut}
	}
}

// show prints an answer: as it came, with what this release does not know, or
// as lines.
func (s *session) show(a *client.Answer, lines func() []table.Line) error {
	if s.form != formTable {
		return s.raw(a.Body)
	}
	return s.tell(lines(), a)
}

// showAll prints several answers as [session.show] does one, and as a list where
// they are printed as they came.
func (s *session) showAll(all []*client.Answer, lines func() []table.Line) error {
	if s.form != formTable {
		bodies := make([]json.RawMessage, len(all))
		for i, a := range all {
			bodies[i] = a.Body
		}
		return s.value(bodies)
	}
	return s.tell(lines(), all...)
}

// tell prints lines that were made of answers, and names what they leave out.
func (s *session) tell(lines []table.Line, from ...*client.Answer) error {
	if err := s.print(lines...); err != nil {
		return err
	}
	var more []string
	for _, a := range from {
		more = append(more, a.Unknown()...)
	}
	if len(more) > 0 {
		slices.Sort(more)
		say(s.env.Stderr, "sedactl: the server is newer and also tells %s; -o json shows it\n", strings.Join(slices.Compact(more), ", "))
	}
	return nil
}

// replace changes one field of an answer and keeps the others, also those that
// this release does not know.
func replace(a *client.Answer, field string, value any) error {
	fields := map[string]json.RawMessage{}
	err := json.Unmarshal(a.Body, &fields)
	if err == nil {
		fields[field], err = json.Marshal(value)
	}
	if err == nil {
		a.Body, err = json.Marshal(fields)
	}
	if err != nil {
		return fmt.Errorf("read the answer: %w", err)
	}
	return nil
}

// raw prints JSON in the form that was asked for.
func (s *session) raw(body json.RawMessage) error {
	text, err := formatted(body, s.form)
	if err != nil {
		return err
	}
	_, err = s.env.Stdout.Write(text)
	return err
}

// value prints what the command put together itself.
func (s *session) value(v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("print the result: %w", err)
	}
	return s.raw(body)
}

// next prints one of many results, each as soon as it is there: a line of JSON
// or a document of YAML. It is written at once, so that an interrupt breaks none.
func (s *session) next(v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("print an event: %w", err)
	}
	if s.form == formYAML {
		if text, err = formatted(text, formYAML); err != nil {
			return err
		}
		text = append([]byte("---\n"), text...)
	} else {
		text = append(rawInJSON.ReplaceAllFunc(text, escape), '\n')
	}
	_, err = s.env.Stdout.Write(text)
	return err
}

func formatted(body json.RawMessage, form string) ([]byte, error) {
	body = rawInJSON.ReplaceAllFunc(body, escape)
	var out bytes.Buffer
	if form != formYAML {
		if err := json.Indent(&out, bytes.TrimSpace(body), "", "  "); err != nil {
			return nil, fmt.Errorf("print the answer: %w", err)
		}
		out.WriteByte('\n')
		return out.Bytes(), nil
	}
	// JSON is YAML: read as such it keeps the order of its fields.
	var doc yaml.Node
	if err := yaml.Unmarshal(body, &doc); err != nil {
		return nil, fmt.Errorf("print the answer: %w", err)
	}
	blockStyle(&doc)
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	if err := e.Encode(&doc); err != nil {
		return nil, fmt.Errorf("print the answer: %w", err)
	}
	// The encoder has written some of them out again, in the quotes that blockStyle has left.
	return rawInJSON.ReplaceAllFunc(out.Bytes(), escape), e.Close()
}

// rawInJSON are the characters that a text in JSON may hold as they are, and that
// YAML refuses or takes for the end of a line, and a terminal for a command or a change of direction.
var rawInJSON = regexp.MustCompile(`[\x{7f}-\x{9f}\x{202a}-\x{202e}\x{2066}-\x{2069}\x{fffe}\x{ffff}]`)

func escape(char []byte) []byte { return fmt.Appendf(nil, `\u%04x`, bytes.Runes(char)[0]) }

// misread are texts that the encoder leaves without the quotes that they need: what readers of YAML 1.1
// take for true, false, a default or a number to the base 60, and lines of which the first begins with a tab.
var misread = regexp.MustCompile(`^(?i:y|yes|n|no|on|off|=|[-+]?\d[\d_]*(:[0-5]?\d)+(\.[\d_]*)?)$|^\t`)

// blockStyle gives a document the form that people write.
func blockStyle(n *yaml.Node) {
	if n.Kind != yaml.ScalarNode && len(n.Content) > 0 {
		n.Style = 0
	}
	if n.Kind == yaml.ScalarNode && n.Tag == "!!str" && !misread.MatchString(n.Value) && !rawInJSON.MatchString(n.Value) {
		n.Style = 0 // the encoder quotes what needs it
	}
	for _, c := range n.Content {
		blockStyle(c)
	}
}

// print writes lines for people.
func (s *session) print(lines ...table.Line) error {
	var b strings.Builder
	for _, l := range lines {
		b.WriteString(l.Render(0, s.colour) + "\n")
	}
	_, err := s.env.Stdout.Write([]byte(b.String()))
	return err
}

// grid prints rows under titles, without a title above nothing.
func grid(columns []table.Column, rows [][]table.Span, none string) []table.Line {
	if len(rows) == 0 {
		return []table.Line{table.Text(none)}
	}
	return table.Grid(0, columns, rows)
}

// cells makes a row of plain texts.
func cells(texts ...string) []table.Span {
	row := make([]table.Span, len(texts))
	for i, t := range texts {
		row[i] = table.Span{Text: table.Clean(t)}
	}
	return row
}

// short writes a duration of the API with three figures.
func short(d string) string {
	v, err := time.ParseDuration(d)
	if err != nil {
		return table.Clean(d)
	}
	return table.Duration(v)
}
