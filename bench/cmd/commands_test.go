package cmd_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Help is no failure, and what is wrong with a command line is named before anything is measured.
func TestCommandLines(t *testing.T) {
	dir := t.TempDir()
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", dir, "./...").CombinedOutput()
	require.NoError(t, err, "%s", out)
	run := func(line string) (string, error) {
		words := strings.Fields(line)
		out, err := exec.CommandContext(t.Context(), filepath.Join(dir, words[0]), words[1:]...).CombinedOutput()
		return string(out), err
	}
	for _, name := range []string{"backlog", "features", "mesh", "policies", "polling", "table"} {
		_, err := run(name + " --help")
		assert.NoError(t, err, name)
	}
	said, err := run("table --one hog")
	assert.NoError(t, err, "it ends with its input, as when its parent is killed: %s", said)
	said, err = run("backlog --load 0.2 --dur 20ms")
	assert.NoError(t, err, said)
	assert.Contains(t, said, "| reject | 0.2 |")
	const brief = " --pairs 1 --dur 10ms --wait 0s --tries 1"
	for line, want := range map[string]string{
		"backlog --door x":   "must be one of [allow",
		"backlog --dur 1ns":  "--dur 1ns: must be",
		"backlog --call 1h":  "--call 1h0m0s: must be",
		"backlog --load NaN": `--load "NaN": must be`,
		"features --rounds 1 --dur 1ms --only none more": `unexpected argument "more"`,
		"features --only wings":                          "there are: none,",
		"features --rounds 0":                            "--rounds 0",
		"mesh more":                                      `unexpected argument "more"`,
		"mesh --visit NaN":                               "--visit NaN: must be",
		"mesh --socket 0":                                "--socket 0: must be",
		"polling --stages 0":                             "--stages 0: must be",
		"polling --stages 0 more":                        `unexpected argument "more"`,
		"policies --only x":                              "there are: rate,",
		"policies --pairs 0":                             "--pairs 0",
		"policies --only rate --workload W1,W99" + brief: `no workload "W99" in the parts rate; there are: W1,`,
		"table --only W99":                               "there are: W1,",
		"table --systems x":                              "there are: chan,",
		"table --only W99 --limit NaN":                   "--limit NaN",
		"policies --only x --wait -1s":                   "--wait -1s",
		"table --tries 0":                                "--tries 0",
	} {
		out, err := run(line)
		assert.Error(t, err, line)
		assert.Contains(t, out, want, line)
	}
}
