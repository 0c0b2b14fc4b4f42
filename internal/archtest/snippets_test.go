package archtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// known are the packages that texts name without importing them.
var known = map[string]string{
	"bus": module + "/bus", "bustest": module + "/bustest", "conformance": module + "/conformance",
	"metrics": module + "/metrics", "shard": module + "/shard", "shedder": module + "/shedder", "tune": module + "/tune",
	"context": "context", "http": "net/http", "testing": "testing", "prometheus": "github.com/prometheus/client_golang/prometheus",
}

// around is what a snippet without functions stands in: what a reader has by then.
const around = `func _(ctx context.Context, b *bus.Bus, mux *http.ServeMux, reg *prometheus.Registry, api *tune.API, source interface{ Read() (string, error); Unread(string) }) error {
{
%s
}
return nil
}`

var goBlock = regexp.MustCompile("(?ms)^```go\n(.*?)^```$")

// snippets returns the programs in a text, and one file of all that is not whole.
// Both name the lines of the text to the compiler.
func snippets(name, text string) (programs []string, rest string) {
	var body strings.Builder
	for _, at := range goBlock.FindAllStringSubmatchIndex(text, -1) {
		code := strings.ReplaceAll(text[at[2]:at[3]], "\n...\n", "\n\n")
		line := fmt.Sprintf("//line %s:%d\n", name, 1+strings.Count(text[:at[2]], "\n"))
		switch {
		case strings.HasPrefix(code, "package "):
			programs = append(programs, line+code)
		case strings.HasPrefix(code, "func "):
			body.WriteString(line + code + "\n")
		default:
			fmt.Fprintf(&body, around+"\n", line+code)
		}
	}
	if body.Len() == 0 {
		return programs, ""
	}
	var head strings.Builder
	head.WriteString("package snippets\n")
	for pkg, path := range known {
		if regexp.MustCompile(`\b` + pkg + `\.`).MatchString(body.String()) {
			fmt.Fprintf(&head, "import %s %q\n", pkg, path)
		}
	}
	return programs, head.String() + body.String()
}

// checkSnippets compiles what a text shows. A snippet may leave variables unused.
func checkSnippets(t *testing.T, name, text string) (found findings) {
	t.Helper()
	programs, rest := snippets(name, text)
	if rest != "" {
		programs = append(programs, rest)
	}
	for _, p := range programs {
		file := filepath.Join(t.TempDir(), "snippet.go")
		if err := os.WriteFile(file, []byte(p), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "go", "build", "-gcflags=-e", "-o", os.DevNull, file)
		cmd.Dir = filepath.Join("..", "..")
		out, err := cmd.CombinedOutput()
		if err == nil {
			continue
		}
		said := 0
		for line := range strings.Lines(string(out)) {
			switch line = strings.TrimSpace(line); {
			case line == "", strings.HasPrefix(line, "#"):
			case strings.Contains(line, "declared and not used"):
				said++
			default:
				said++
				found.addf("%s", line)
			}
		}
		if said == 0 {
			found.addf("%s: %v", name, err)
		}
	}
	return found
}

// TestDocumentedCodeCompiles: what README.md and docs/ show can be copied.
func TestDocumentedCodeCompiles(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := 0
	for _, page := range append(pages, "../../README.md") {
		text := read(t, page)
		blocks += len(goBlock.FindAllString(text, -1))
		found := checkSnippets(t, filepath.Base(page), text)
		found.report(t)
	}
	if blocks < 5 {
		t.Errorf("found %d blocks of Go, so that nothing was checked", blocks)
	}
}

func TestDocumentedCodeFindsPlantedFaults(t *testing.T) {
	const text = "# Page\n\n```go\nb, err := bus.New(bus.Config{Title: \"x\"})\n```\n\n```go\npackage main\n\nfunc main() { run() }\n```\n"
	expect(t, checkSnippets(t, "page.md", text), "page.md:4", "page.md:10")
}

var testName = regexp.MustCompile(`\b(?:Test|Fuzz|Benchmark)[A-Z]\w+`)

// TestDocumentedTestsExist: a name in a page stands for the tests that begin with it.
func TestDocumentedTestsExist(t *testing.T) {
	tr := repository(t)
	for _, page := range tr.files {
		if !under(page.path, "docs") || !strings.HasSuffix(page.path, ".md") {
			continue
		}
		for _, name := range testName.FindAllString(page.text, -1) {
			if !slices.ContainsFunc(tr.files, func(f file) bool { return f.test() && strings.Contains(f.text, "\nfunc "+name) }) {
				t.Errorf("%s names %s, and there is no such test", page.path, name)
			}
		}
	}
}
