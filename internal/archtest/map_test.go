package archtest

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// namedSource is a Go file, or the end of its path, in a code span.
var namedSource = regexp.MustCompile("`([a-z0-9_/]+\\.go)`")

// checkMap holds the file map of DESIGN.md to the tree: the rows for bus name each of
// its files, and no Go file is named anywhere in the manual that is not there.
func checkMap(tr *tree) findings {
	var manual string
	for _, f := range tr.files {
		if f.path == "DESIGN.md" {
			manual = f.text
		}
	}
	var out findings
	sources, mapped := tr.goFiles(), make(map[string]bool)
	for line := range strings.Lines(manual) {
		for _, m := range namedSource.FindAllStringSubmatch(line, -1) {
			if !slices.ContainsFunc(sources, func(f file) bool { return strings.HasSuffix("/"+f.path, "/"+m[1]) }) {
				out.addf("DESIGN.md names %s, which is not there", m[1])
			}
			if strings.HasPrefix(line, "| `bus/") {
				mapped[path.Base(m[1])] = true
			}
		}
	}
	for _, f := range sources {
		if f.dir() == "bus" && !f.test() && !mapped[path.Base(f.path)] {
			out.addf("%s: not in the file map of DESIGN.md", f.path)
		}
	}
	return out
}

func TestFileMapIsTrue(t *testing.T) {
	found := checkMap(repository(t))
	found.report(t)
}

func TestFileMapCheckFindsPlantedFaults(t *testing.T) {
	expect(t, checkMap(plant(t, map[string]string{
		"DESIGN.md":     "| `bus/a.go`, `b.go`, `gone.go` | what |\n| `shard/` | `c.go` |\n",
		"bus/a.go":      "package bus",
		"bus/a_test.go": "package bus",
		"bus/b.go":      "package bus",
		"bus/c.go":      "package bus",
		"shard/c.go":    "package shard",
	})), "names gone.go", "bus/c.go: not in the file map")
}
