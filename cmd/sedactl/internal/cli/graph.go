package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// Further forms of graph.
const (
	formDot     = "dot"
	formMermaid = "mermaid"
)

func newGraph(env *Env) *cobra.Command {
	return remote(env, &cobra.Command{
		Use:   "graph",
		Short: "Shows which ways work takes between stages",
		Long: `Shows which ways work takes between stages, as observed, with recent rates. Beside
table, json and yaml there are the forms dot, for Graphviz, and mermaid, for pages.`,
		Example: "  sedactl graph\n  sedactl graph -o dot | dot -Tsvg > bus.svg",
		Args:    atMost(0),
	}, func(ctx context.Context, s *session, _ []string) error {
		var a client.Answer
		g, err := s.client.Graph(client.Keep(ctx, &a))
		if err != nil {
			return err
		}
		switch s.form {
		case formDot:
			_, err = s.env.Stdout.Write([]byte(dot(inUse(g))))
			return err
		case formMermaid:
			_, err = s.env.Stdout.Write([]byte(mermaid(inUse(g))))
			return err
		}
		return s.show(&a, func() []table.Line { return graphLines(g) })
	}, formDot, formMermaid)
}

// inUse is the graph for a picture: without the ways to subscribers that have left.
func inUse(g *api.Graph) *api.Graph {
	out := *g
	out.Edges = slices.DeleteFunc(slices.Clone(g.Edges), func(e api.Edge) bool { return e.Unsubscribed })
	return &out
}

const outside = "publishers"

func graphLines(g *api.Graph) []table.Line {
	var rows [][]table.Span
	for _, e := range g.Edges {
		from, kind := e.From, e.Kind
		if from == "" {
			from = outside
		}
		if kind == "hop" {
			kind = ""
		}
		if e.Unsubscribed {
			kind += ", unsubscribed"
		}
		rows = append(rows, cells(from, "->", e.To, table.Rate(e.PerSecond)+"/s", table.Count(e.Hops), kind))
	}
	columns := []table.Column{{Title: "FROM"}, {Title: ""}, {Title: "TO"}, {Title: "OF LATE", Right: true}, {Title: "IN ALL", Right: true}, {Title: ""}}
	lines := grid(columns, rows, "nothing has moved yet")
	var idle []string
	for _, v := range g.Stages {
		if !slices.ContainsFunc(g.Edges, func(e api.Edge) bool { return e.From == v.Name || e.To == v.Name }) {
			idle = append(idle, table.Clean(v.Name))
		}
	}
	if len(idle) > 0 {
		lines = append(lines, table.Text("not used yet: "+strings.Join(idle, ", ")))
	}
	return lines
}

// dot writes the graph for Graphviz. Names of stages need no escapes, but the
// server may be anything.
func dot(g *api.Graph) string {
	var b strings.Builder
	b.WriteString("digraph bus {\n  rankdir=LR;\n  node [shape=box];\n")
	for _, v := range g.Stages {
		shape := ""
		if v.Kind == "topic" {
			shape = ", shape=ellipse"
		}
		fmt.Fprintf(&b, "  %s [label=%s%s];\n", strconv.Quote(v.Name), strconv.Quote(label(&v)), shape)
	}
	if slices.ContainsFunc(g.Edges, func(e api.Edge) bool { return e.From == "" }) {
		fmt.Fprintf(&b, "  \"\" [label=%s, shape=plaintext];\n", outside) // a stage may have that name
	}
	for _, e := range g.Edges {
		style := ""
		if e.Kind != "hop" {
			style = ", style=dashed"
		}
		fmt.Fprintf(&b, "  %s -> %s [label=%s%s];\n", strconv.Quote(e.From), strconv.Quote(e.To), strconv.Quote(table.Rate(e.PerSecond)+"/s"), style)
	}
	b.WriteString("}\n")
	return b.String()
}

func label(v *api.GraphStage) string {
	return fmt.Sprintf("%s\n%d waiting, %d running", table.Clean(v.Name), v.Depth, v.InFlight)
}

// mermaid writes the graph as a flowchart for Mermaid, with short ids, since
// some names are words of that language.
func mermaid(g *api.Graph) string {
	ids := map[string]string{}
	id := func(name string) string {
		if ids[name] == "" {
			ids[name] = "s" + strconv.Itoa(len(ids)+1)
		}
		return ids[name]
	}
	text := strings.NewReplacer(`"`, "#quot;", "\n", "<br>")
	var b strings.Builder
	b.WriteString("flowchart LR\n")
	for _, v := range g.Stages {
		open, end := `["`, `"]`
		if v.Kind == "topic" {
			open, end = `(["`, `"])`
		}
		fmt.Fprintf(&b, "  %s%s%s%s\n", id(v.Name), open, text.Replace(label(&v)), end)
	}
	for _, e := range g.Edges {
		if e.From == "" && ids[""] == "" {
			fmt.Fprintf(&b, "  %s((%s))\n", id(""), outside)
		}
		arrow := "-->"
		if e.Kind != "hop" {
			arrow = "-.->"
		}
		fmt.Fprintf(&b, "  %s %s|%s/s| %s\n", id(e.From), arrow, table.Rate(e.PerSecond), id(e.To))
	}
	return b.String()
}
