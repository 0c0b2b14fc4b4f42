package cli

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write the reference of the commands anew")

const (
	docs      = "../../../../docs"
	reference = docs + "/sedactl.md"
	begin     = "<!-- What follows is written by go test ./cmd/sedactl/internal/cli -run Reference -update -->\n"
)

func tree() *cobra.Command {
	return newRoot(&Env{Getenv: func(string) string { return "" }})
}

// commands returns all that do something.
func commands(c *cobra.Command) (all []*cobra.Command) {
	for _, sub := range c.Commands() {
		if sub.HasSubCommands() {
			all = append(all, commands(sub)...)
		} else {
			all = append(all, sub)
		}
	}
	return all
}

func TestReferenceSaysWhatTheCommandsAre(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(reference)
	require.NoError(t, err)
	head, tail, ok := strings.Cut(string(text), begin)
	require.True(t, ok, "the mark is gone")
	want := describe(tree())
	if *update {
		require.NoError(t, os.WriteFile(reference, []byte(head+begin+want), 0o600))
		return
	}
	assert.Equal(t, want, tail, "run the command in the mark")
}

func describe(root *cobra.Command) string {
	var b strings.Builder
	b.WriteString("\n## Exit codes\n\n| code | meaning |\n|---|---|\n")
	for _, c := range exitCodes {
		fmt.Fprintf(&b, "| %d | %s |\n", c.code, c.text)
	}
	b.WriteString("\n## Flags of all commands that talk to a server\n\n```\n" + flagUsages(root.PersistentFlags()) + "\n```\n\n## Commands\n")
	for _, c := range commands(root) {
		if c.Name() == "help" {
			continue
		}
		c.InitDefaultHelpFlag()
		fmt.Fprintf(&b, "\n### %s\n\n```\n%s\n```\n\n```\n%s\n", strings.TrimPrefix(c.CommandPath(), "sedactl "), c.UseLine(), strings.TrimSpace(c.Long))
		if c.HasExample() {
			b.WriteString("\n" + c.Example + "\n")
		}
		if c.HasAvailableLocalFlags() {
			b.WriteString("\n" + flagUsages(c.LocalFlags()) + "\n")
		}
		b.WriteString("```\n")
	}
	return b.String()
}

// Every command has an example, and a script that shows that it works.
func TestCommandsAreShown(t *testing.T) {
	t.Parallel()
	var scripts strings.Builder
	files, err := filepath.Glob("../../testdata/script/*.txtar")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, f := range files {
		text, err := os.ReadFile(f)
		require.NoError(t, err)
		scripts.Write(text)
	}
	elsewhere := map[string]bool{"sedactl top": true, "sedactl demo": true, "sedactl help": true, "sedactl agent": true} // have tests of their own
	for _, c := range commands(tree()) {
		path := c.CommandPath()
		assert.True(t, elsewhere[path] || strings.Contains(scripts.String(), "exits 0 "+path), "no script shows that %s works", path)
		assert.True(t, c.HasExample() || elsewhere[path], "%s has no example", path)
	}
}

var words = regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`)

// parse checks a command line against the tree without running it.
func parse(line string) error {
	var args []string
	for _, w := range words.FindAllString(line, -1)[1:] {
		if strings.ContainsAny(w[:1], "|>&;#") {
			break
		}
		args = append(args, strings.Trim(w, `"'`))
	}
	c, rest, err := tree().Find(args)
	if err != nil {
		return err
	}
	if slices.Contains(rest, "--help") {
		return nil // every command has it
	}
	if err := c.ParseFlags(rest); err != nil {
		return err
	}
	if !c.Runnable() || c.HasSubCommands() {
		return errNoCommand
	}
	return c.ValidateArgs(c.Flags().Args())
}

// What documents and examples tell people to type must be there.
func TestDocumentedCommandsExist(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob(docs + "/*.md")
	require.NoError(t, err)
	line := regexp.MustCompile("(?m)^ *(?:\\$ )?(sedactl [^\n`]+)|`(sedactl [^`]+)`")
	seen := 0
	look := func(from, text string) {
		_, code, _ := strings.Cut(text, "\n")
		for _, m := range line.FindAllStringSubmatch("\n"+code, -1) {
			command := m[1] + m[2]
			if strings.ContainsAny(command, "[<…") || regexp.MustCompile(`[A-Z]{3,}`).MatchString(command) {
				continue // a form, not a command
			}
			seen++
			assert.NoError(t, parse(command), "%s: %s", from, command)
		}
	}
	for _, f := range append(files, "../../../../README.md") {
		text, err := os.ReadFile(f)
		require.NoError(t, err)
		look(f, string(text))
	}
	for _, c := range commands(tree()) {
		look(c.CommandPath(), "\n"+c.Example)
	}
	assert.Greater(t, seen, 30)
	require.Error(t, parse("sedactl bake"))
	require.Error(t, parse("sedactl get --colour"))
	require.Error(t, parse("sedactl dlq"))
	require.Error(t, parse("sedactl get a b"))
}
