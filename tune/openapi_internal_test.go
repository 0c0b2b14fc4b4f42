package tune

import (
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune/api"
)

var update = flag.Bool("update", false, "write openapi.json")

type object = map[string]any

// operation is what the description says of a route beyond the table.
type operation struct {
	id, summary string
	in, out     any
	params      []object
}

func param(in, name, kind, text string) object {
	return object{"in": in, "name": name, "schema": object{"type": kind}, "description": text}
}

var (
	after  = param("query", "after", "string", "Where the page begins: the next or seq of an earlier one.")
	limit  = param("query", "limit", "integer", "Length of the page, 1 to 1000; default 100.")
	tag    = param("header", "If-Match", "string", "The ETag that the change is for; without it any.")
	once   = param("header", "Idempotency-Key", "string", "At most 256 bytes: the same request with the same key is done once and answered alike.")
	onlyAt = param("header", api.HeaderStart, "string", "As /v1/me had it. Any other start of the program refuses the write with 409 and its own Seda-Start.")
	lastID = param("header", "Last-Event-ID", "integer", "The id of the last change that was seen; the stream goes on behind it.")
	start  = param("header", api.HeaderStart, "string", "As the stream had it that Last-Event-ID is of. After another start of the program the stream has its whole history.")
)

// operations say what each route takes and gives.
var operations = map[string]operation{
	"GET /healthz":      {id: "health", summary: "Whether the process answers.", out: api.Health{}},
	"GET /readyz":       {id: "ready", summary: "Whether the bus runs; full, shedding or out of credit is ready.", out: api.Health{}},
	"GET /openapi.json": {id: "openapi", summary: "This description.", out: json.RawMessage{}},
	"GET /v1/me":        {id: "me", summary: "Who the server takes the asker for.", out: api.Me{}},
	"GET /v1/events":    {id: "events", summary: "Server-sent events: stats each second, change, state and lost.", params: []object{lastID, start}},
	"GET /v1/graph":     {id: "graph", summary: "Stages, and how work flowed between them.", out: api.Graph{}},
	"GET /v1/stages":    {id: "listStages", summary: "Readings of the bus and all stages.", out: api.Stages{}},
	"GET /v1/recent":    {id: "recent", summary: "The last fifteen minutes of the bus.", out: api.Recent{}, params: []object{after}},
	"GET /v1/history":   {id: "history", summary: "Who changed what, when and why.", out: api.History{}, params: []object{after, limit}},

	"GET /v1/bus":         {id: "getBus", summary: "Reading and settings of the bus.", out: api.BusDetail{}},
	"PATCH /v1/bus":       {id: "setBus", summary: "Change settings of the bus.", in: api.Write{}, out: api.Written{}, params: []object{tag}},
	"POST /v1/bus/pause":  {id: "pause", summary: "Stop admission.", in: api.HoldRequest{}, out: []api.Hold{}},
	"POST /v1/bus/resume": {id: "resume", summary: "Lift a hold of admission.", in: api.HoldRequest{}, out: []api.Hold{}},

	"GET /v1/stages/{name}":           {id: "getStage", summary: "Reading and settings of a stage.", out: api.StageDetail{}},
	"PATCH /v1/stages/{name}":         {id: "setStage", summary: "Change settings of a stage.", in: api.Write{}, out: api.Written{}, params: []object{tag}},
	"GET /v1/stages/{name}/credit":    {id: "getCredit", summary: "Settings of its credits.", out: api.Resource{}},
	"PATCH /v1/stages/{name}/credit":  {id: "setCredit", summary: "Change them.", in: api.Write{}, out: api.Written{}, params: []object{tag}},
	"GET /v1/stages/{name}/shedder":   {id: "getShedder", summary: "Settings of its shedder.", out: api.Resource{}},
	"PATCH /v1/stages/{name}/shedder": {id: "setShedder", summary: "Change them.", in: api.Write{}, out: api.Written{}, params: []object{tag}},
	"POST /v1/stages/{name}/suspend":  {id: "suspend", summary: "Let no handler start.", in: api.HoldRequest{}, out: []api.Hold{}},
	"POST /v1/stages/{name}/resume":   {id: "resumeStage", summary: "Lift a hold of the stage.", in: api.HoldRequest{}, out: []api.Hold{}},
	"GET /v1/stages/{name}/advice":    {id: "advice", summary: "What the readings say about its concurrency.", out: api.Advice{}},
	"GET /v1/stages/{name}/recent":    {id: "recentOfStage", summary: "Its last fifteen minutes.", out: api.Recent{}, params: []object{after}},
	"GET /v1/stages/{name}/inflight":  {id: "inFlight", summary: "What is in its handlers.", out: api.Flights{}},
	"DELETE /v1/stages/{name}/inflight/{id}": {id: "cancel", summary: "Cancel the context of one handler call.", out: struct{}{}, params: []object{
		required(param("query", "actor", "string", "Who does it.")), required(param("query", "reason", "string", "Why.")),
	}},

	"GET /v1/letters": {id: "listLetters", summary: "Dead letters, oldest first.", out: api.Letters{}, params: []object{
		after, limit, param("query", "stage", "string", "Those of one stage."), param("query", "letter_reason", "string", "Those given up for one reason."),
		param("query", "text", "string", "Those whose error contains it."),
	}},
	"GET /v1/letters/{id}":         {id: "getLetter", summary: "One dead letter.", out: api.Letter{}},
	"GET /v1/letters/{id}/content": {id: "getContent", summary: "What it holds; needs the right to see payloads.", out: api.Content{}},
	"POST /v1/letters/redrive":     {id: "redrive", summary: "Publish dead letters again.", in: api.LettersRequest{}, out: api.LettersDone{}},
	"POST /v1/letters/purge":       {id: "purge", summary: "Remove dead letters.", in: api.LettersRequest{}, out: api.LettersDone{}},
}

func required(p object) object {
	p["required"] = true
	return p
}

func TestOpenAPIDescribesEveryRoute(t *testing.T) {
	b, err := bus.New(bus.Config{})
	require.NoError(t, err)
	a, err := New(b, Options{})
	require.NoError(t, err)
	defer a.Close()
	g := &generator{t: t, docs: readDocs(t), schemas: object{}}
	paths := object{}
	table := a.table()
	require.Len(t, table, len(operations), "a route without a description, or the reverse")
	for _, r := range table {
		o, ok := operations[r.method+" "+r.path]
		require.True(t, ok, "%s %s is not described", r.method, r.path)
		at, _ := paths[r.path].(object)
		if at == nil {
			at = object{}
			paths[r.path] = at
		}
		at[strings.ToLower(r.method)] = g.operation(&r, &o)
	}
	g.schema(reflect.TypeFor[api.Problem]())
	for _, event := range []any{api.Entry{}, api.State{}, api.Lost{}} {
		g.schema(reflect.TypeOf(event))
	}
	want, err := json.MarshalIndent(object{
		"openapi": "3.1.0",
		"info": object{
			"title": "seda tuning API", "version": "1", "license": object{"name": "Apache-2.0", "identifier": "Apache-2.0"},
			"description": "Durations are texts such as 1m30s, rates are per second, times are in UTC. Readers ignore fields that they do not know.",
		},
		"servers":  []object{{"url": "."}},
		"security": []object{{"token": []string{}}, {"certificate": []string{}}, {}},
		"paths":    paths,
		"components": object{"schemas": g.schemas, "securitySchemes": object{
			"token": object{"type": "http", "scheme": "bearer"}, "certificate": object{"type": "mutualTLS"},
		}},
	}, "", " ")
	require.NoError(t, err)
	if *update {
		require.NoError(t, os.WriteFile("openapi.json", append(want, '\n'), 0o644))
		return
	}
	require.Equal(t, string(want)+"\n", string(openapi), "write it anew: go test ./tune -run OpenAPI -update")
}

// On a machine that is set to UTC the text of an event would not show it.
func TestTheTimeOfAStateIsInUTC(t *testing.T) {
	b, err := bus.New(bus.Config{})
	require.NoError(t, err)
	a, err := New(b, Options{})
	require.NoError(t, err)
	defer a.Close()
	a.hub.onState(bus.StateInfo{State: "paused"})
	require.Same(t, time.UTC, a.hub.mu.states[0].At.Location())
}

// generator makes JSON schemas of Go types, with their comments.
type generator struct {
	t       *testing.T
	docs    map[string]string // by type, or type and field
	schemas object
}

func (g *generator) operation(r *route, o *operation) object {
	out := object{"operationId": o.id, "summary": o.summary}
	params := slices.Clone(o.params)
	for segment := range strings.SplitSeq(r.path, "/") {
		if name, ok := strings.CutPrefix(segment, "{"); ok {
			params = append(params, required(param("path", strings.TrimSuffix(name, "}"), "string", "")))
		}
	}
	if r.role == Write {
		params = append(params, once, onlyAt)
	}
	if len(params) > 0 {
		out["parameters"] = params
	}
	if r.role == None {
		out["security"] = []object{}
	}
	if o.in != nil {
		body := object{api.TypeJSON: object{"schema": g.schema(reflect.TypeOf(o.in))}}
		if r.method == "PATCH" {
			body[api.TypePatch] = body[api.TypeJSON]
		}
		out["requestBody"] = object{"required": true, "content": body}
	}
	content := object{api.TypeEvents: object{"schema": object{"type": "string"}}}
	if r.stream == nil {
		content = object{api.TypeJSON: object{"schema": g.schema(reflect.TypeOf(o.out))}}
	}
	done := object{"description": "Done.", "content": content}
	if h := headersOf(r, o); h != nil {
		done["headers"] = h
	}
	refused := object{
		"description": "Refused; reason says why.",
		"content":     object{api.TypeProblem: object{"schema": g.schema(reflect.TypeFor[api.Problem]())}},
	}
	if r.role == Write {
		refused["headers"] = object{"Retry-After": header("integer", "The retry_wait of the problem, if it has one, in whole seconds.")}
	}
	if r.role == Read {
		refused["headers"] = object{api.HeaderStart: header("string", "The start of the program that refuses, if it has accepted the credentials.")}
	}
	out["responses"] = object{"200": done, "default": refused}
	return out
}

func header(kind, text string) object {
	return object{"schema": object{"type": kind}, "description": text}
}

// headersOf returns those that an operation answers with when it is done.
func headersOf(r *route, o *operation) object {
	h := object{}
	switch o.out.(type) {
	case api.BusDetail, api.StageDetail, api.Resource, api.Written:
		h["ETag"] = required(header("string", "The version of the settings, in quotes; for If-Match."))
	}
	switch {
	case r.stream != nil:
		h[api.HeaderStart] = required(header("string", "Tells this start of the program from others; to be sent back beside Last-Event-ID."))
		h[api.HeaderAfter] = required(header("integer", "The id behind which the stream begins: the Last-Event-ID until a change has come."))
	case r.role == Read:
		h[api.HeaderStart] = required(header("string", "The start of the program that this is of; to be sent with a write that relies on it."))
	}
	if len(h) == 0 {
		return nil
	}
	return h
}

func (g *generator) schema(t reflect.Type) object {
	switch t {
	case reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case reflect.TypeFor[json.RawMessage]():
		return object{}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return g.schema(t.Elem())
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Int:
		return object{"type": "integer"}
	case reflect.Uint64:
		return object{"type": "integer", "minimum": 0}
	case reflect.Float64:
		return object{"type": "number"}
	case reflect.Slice:
		return object{"type": "array", "items": g.schema(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": g.schema(t.Elem())}
	case reflect.Struct:
		if t.Name() == "" {
			return object{"type": "object"}
		}
		if g.schemas[t.Name()] == nil {
			g.schemas[t.Name()] = object{} // a type may contain itself
			g.schemas[t.Name()] = g.structure(t)
		}
		return object{"$ref": "#/components/schemas/" + t.Name()}
	default: // texts
	}
	if t == reflect.TypeFor[api.Reason]() {
		return object{"type": "string", "enum": strings.Split(g.docs["Reason="], " ")}
	}
	return object{"type": "string"}
}

func (g *generator) structure(t reflect.Type) object {
	fields, need := object{}, []string{}
	var add func(reflect.Type)
	add = func(t reflect.Type) {
		for f := range t.Fields() {
			name, more, _ := strings.Cut(f.Tag.Get("json"), ",")
			if f.Anonymous {
				add(f.Type)
			}
			if name == "" {
				continue
			}
			s := g.schema(f.Type)
			if text := g.docs[t.Name()+"."+f.Name]; text != "" {
				s["description"] = text
			}
			fields[name] = s
			if more != "omitempty" {
				need = append(need, name)
			}
		}
	}
	add(t)
	empty, err := json.Marshal(reflect.New(t).Interface())
	require.NoError(g.t, err)
	var sent object
	require.NoError(g.t, json.Unmarshal(empty, &sent))
	require.ElementsMatch(g.t, slices.Collect(maps.Keys(sent)), need, "what is always sent of %v", t)
	out := object{"type": "object", "properties": fields, "required": need, "description": g.docs[t.Name()]}
	if slices.Contains([]string{"Write", "HoldRequest", "LettersRequest"}, t.Name()) {
		out["additionalProperties"] = false // the server refuses what it does not know
	}
	return out
}

// readDocs reads the comments of package api, and the values of its reasons.
func readDocs(t *testing.T) map[string]string {
	t.Helper()
	docs := map[string]string{}
	text := func(all ...*ast.CommentGroup) string {
		for _, c := range all {
			if s := strings.Join(strings.Fields(c.Text()), " "); s != "" {
				return s
			}
		}
		return ""
	}
	names, err := filepath.Glob("api/*.go")
	require.NoError(t, err)
	var reasons []string
	for _, name := range names {
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		require.NoError(t, err)
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GenDecl:
				if n.Tok == token.TYPE && len(n.Specs) == 1 {
					if s, ok := n.Specs[0].(*ast.TypeSpec); ok {
						docs[s.Name.Name] = text(n.Doc)
					}
				}
			case *ast.TypeSpec:
				if s, ok := n.Type.(*ast.StructType); ok {
					for _, f := range s.Fields.List {
						for _, id := range f.Names {
							docs[n.Name.Name+"."+id.Name] = text(f.Doc, f.Comment)
						}
					}
				}
			case *ast.ValueSpec:
				if id, ok := n.Type.(*ast.Ident); ok && id.Name == "Reason" && len(n.Values) == 1 {
					if v, ok := n.Values[0].(*ast.BasicLit); ok {
						s, err := strconv.Unquote(v.Value)
						require.NoError(t, err)
						reasons = append(reasons, s)
					}
				}
			}
			return true
		})
	}
	require.NotEmpty(t, reasons)
	docs["Reason="] = strings.Join(reasons, " ")
	return docs
}
