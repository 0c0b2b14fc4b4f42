// Package bundle puts what is known of a running program into one archive, for
// somebody who has to find out later what was wrong.
package bundle

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// Options say what to collect.
type Options struct {
	// Profiles is the server that has /debug/pprof/; nil leaves them out.
	Profiles *client.Client
	// Profile is how long the processor is profiled.
	Profile time.Duration
	// Errors keeps the texts of errors of dead letters, which may tell of users.
	Errors bool
	// Doing is told what takes its time.
	Doing func(what string)
	// Warn is told if the archive may mislead.
	Warn func(text string)
	// Summary makes the statistics readable, for the README.
	Summary func(*api.Stages) string
	// By is what the README says of who collects.
	By string
}

const (
	// How many dead letters and entries of the history are listed: a page each.
	letters, entries = 1000, 1000
	// After so many requests in a row without an answer no further ones are sent:
	// each takes the client's whole patience.
	patience = 2
	// slack is what a profile may take beyond its own time.
	slack = 15 * time.Second
)

// bundle is an archive that is being written.
type bundle struct {
	c       *client.Client
	o       *Options
	at      time.Time
	name    string // of the bus
	summary string
	files   []file
	missing []string
	silent  int      // requests in a row without an answer
	run     string   // of the program, that has answered first
	strays  []string // files that another run has answered for
}

type file struct {
	name, about string
	data        []byte
}

// Write collects everything and writes it to w as a gzipped tar. It returns what
// could not be had, which the README inside names too. A server whose API no
// longer answers may still tell what its goroutines do; it is an error if there is
// nothing at all, or if the API refuses to answer.
func Write(ctx context.Context, c *client.Client, w io.Writer, o Options) (missing []string, err error) {
	b := &bundle{c: c, o: &o, at: time.Now().Truncate(time.Second)} // which tar would round, into the future
	var stats client.Answer
	all, err := c.Stages(client.Keep(ctx, &stats))
	switch {
	case err == nil:
		b.name, b.summary, b.run = all.Bus.Name, o.Summary(all), stats.Start
		b.addJSON("statistics.json", "the account of the bus and the statistics of all stages", stats.Body)
		b.readBus(ctx)
		for i := range all.Stages {
			b.readStage(ctx, all.Stages[i].Name)
		}
	case errors.Is(err, client.ErrUnreachable):
		b.add("statistics.json", "", nil, err)
		b.silent = patience - 1
		b.heard(err)
	default:
		return nil, err
	}
	if o.Profiles != nil {
		b.readProfiles(ctx)
	}
	b.keep(ctx, "statistics-later.json", "the same as statistics.json at the end: the difference gives rates", c.Stages)
	if cut := context.Cause(ctx); cut != nil {
		return nil, cut
	}
	if len(b.files) == 0 {
		return nil, err
	}
	if len(b.strays) > 0 {
		o.Warn("some " + mixed + "; the README inside names them")
	}
	return b.missing, b.write(w)
}

// add takes a file in, or notes why there is none.
func (b *bundle) add(name, about string, data []byte, err error) {
	if err != nil {
		b.missing = append(b.missing, name+": "+strings.TrimPrefix(err.Error(), "client: "))
		return
	}
	b.files = append(b.files, file{name, about, data})
}

// chosenBy finds the error by which letters were redriven or purged, with which the detail
// of an entry of the history ends. The page chooses by the whole text.
var chosenBy = regexp.MustCompile(`("detail":\s*"(?:[^"\\]|\\.)*?, error )(?:[^"\\]|\\.)*`)

func (b *bundle) addJSON(name, about string, raw json.RawMessage) {
	if !b.o.Errors {
		raw = chosenBy.ReplaceAll(raw, []byte("${1}(left out)"))
	}
	var out bytes.Buffer
	err := json.Indent(&out, raw, "", "  ")
	b.add(name, about, out.Bytes(), err)
}

// ask sends a request for a file, and returns false if there is no answer or none
// to be expected.
func (b *bundle) ask(name string, request func() error) bool {
	if b.silent >= patience {
		return false
	}
	err := request()
	p, refused := errors.AsType[*api.Problem](err)
	if err != nil && (!refused || p.Reason != api.NotFound || errors.Is(err, errors.ErrUnsupported)) { // not every stage has a shedder
		b.add(name, "", nil, err)
	}
	b.heard(err)
	return err == nil
}

const mixed = "files are of another run than statistics.json (the program has restarted, or the address leads to several replicas)"

// noteRun notes a file that is not of the same run of the program as the first.
func (b *bundle) noteRun(name string, a *client.Answer) {
	if b.run != "" && a.Start != "" && a.Start != b.run {
		b.strays = append(b.strays, name)
	}
}

// heard counts requests without an answer.
func (b *bundle) heard(err error) {
	if !errors.Is(err, client.ErrUnreachable) {
		b.silent = 0
		return
	}
	if b.silent++; b.silent == patience {
		b.missing = append(b.missing, "all else from the API: not asked for, as it does not answer any more")
	}
}

// keep is an operation whose answer is taken in as it came.
func (b *bundle) keep[T any](ctx context.Context, name, about string, get func(context.Context) (T, error)) {
	var a client.Answer
	if b.ask(name, func() error {
		v, err := get(client.Keep(ctx, &a))
		if err == nil && a.Body == nil { // the client has made it of a refusal, as of a bus that is not ready
			a.Body, err = json.Marshal(v)
		}
		return err
	}) {
		b.addJSON(name, about, a.Body)
		b.noteRun(name, &a)
	}
}

func (b *bundle) readBus(ctx context.Context) {
	b.keep(ctx, "recent.json", "the last fifteen minutes of the bus, every five seconds", func(ctx context.Context) (*api.Recent, error) { return b.c.Recent(ctx, "") })
	b.keep(ctx, "ready.json", "whether the bus takes work", b.c.Ready)
	b.keep(ctx, "bus.json", "settings of the bus and holds on it", b.c.Bus)
	b.keep(ctx, "graph.json", "the ways between stages, with rates", b.c.Graph)
	b.keep(ctx, "history.json", "who changed what, when and why, the latest thousand times", func(ctx context.Context) (*api.History, error) {
		h, err := b.c.History(ctx, 0, 1)
		if err != nil {
			return nil, err
		}
		return b.c.History(ctx, max(h.Latest, entries)-entries, entries)
	})
	const name = "letters.json"
	var page *api.Letters
	var a client.Answer
	if !b.ask(name, func() (err error) {
		page, err = b.c.Letters(client.Keep(ctx, &a), client.LettersFilter{Limit: letters})
		return err
	}) {
		return
	}
	b.noteRun(name, &a)
	if !b.o.Errors {
		for i := range page.Letters {
			page.Letters[i].Error = fmt.Sprintf("(%d bytes, left out)", len(page.Letters[i].Error))
		}
	}
	raw, err := json.MarshalIndent(page, "", "  ")
	b.add(name, "the oldest thousand dead letters, without payloads and headers", raw, err)
}

func (b *bundle) readStage(ctx context.Context, name string) {
	dir := "stages/" + strings.ReplaceAll(name, "/", "_") + "/"
	b.keep(ctx, dir+"stage.json", "settings with their owners, and holds", func(ctx context.Context) (*api.StageDetail, error) { return b.c.Stage(ctx, name) })
	b.keep(ctx, dir+"inflight.json", "what is in handlers, for how long", func(ctx context.Context) (*api.Flights, error) { return b.c.InFlight(ctx, name) })
	b.keep(ctx, dir+"advice.json", "how busy the handlers are", func(ctx context.Context) (*api.Advice, error) { return b.c.Advice(ctx, name) })
	b.keep(ctx, dir+"recent.json", "its last fifteen minutes", func(ctx context.Context) (*api.Recent, error) { return b.c.Recent(ctx, name) })
	for _, part := range []string{"credit", "shedder"} {
		b.keep(ctx, dir+part+".json", "settings", func(ctx context.Context) (*api.Resource, error) {
			return b.c.Settings(ctx, "stages/"+name+"/"+part)
		})
	}
}

func (b *bundle) readProfiles(ctx context.Context) {
	for _, p := range []struct {
		name, about, path string
		takes             time.Duration
	}{
		{"goroutines.txt", "stacks of all goroutines", "goroutine?debug=2", 0},
		{"leaks.txt", "stacks of the goroutines that wait for something which no other can reach", "goroutineleak?debug=1", 0},
		{"heap.pprof", "memory in use; go tool pprof reads it", "heap", 0},
		{"cpu.pprof", fmt.Sprintf("use of the processor over %v; go tool pprof reads it", b.o.Profile), fmt.Sprintf("profile?seconds=%d", int(b.o.Profile.Seconds())), b.o.Profile},
	} {
		b.o.Doing(p.name)
		var out bytes.Buffer
		late, cancel := context.WithTimeoutCause(ctx, p.takes+slack, fmt.Errorf("%w within %v", client.ErrUnreachable, p.takes+slack))
		err := b.o.Profiles.Fetch(late, "/debug/pprof/"+p.path, &out)
		cancel()
		if err == nil && strings.HasPrefix(http.DetectContentType(out.Bytes()), "text/html") { // some servers have one for any path
			err = fmt.Errorf("%s answers with a web page for /debug/pprof/%s", b.o.Profiles.Server(), p.path)
		}
		b.add(p.name, p.about, out.Bytes(), err)
		if errors.Is(err, client.ErrUnreachable) && p.takes == 0 { // the one that takes its time is the last
			b.missing = append(b.missing, "further profiles: not asked for, as their server does not answer")
			return
		}
	}
}

func (b *bundle) write(w io.Writer) error {
	packed := gzip.NewWriter(w)
	archive := tar.NewWriter(packed)
	dir := "seda-" + b.at.UTC().Format("20060102-150405") + "/"
	for _, f := range append([]file{{name: "README.md", data: b.readme()}}, b.files...) {
		if err := archive.WriteHeader(&tar.Header{Name: dir + f.name, Mode: 0o600, Size: int64(len(f.data)), ModTime: b.at}); err != nil {
			return fmt.Errorf("write the archive: %w", err)
		}
		if _, err := archive.Write(f.data); err != nil {
			return fmt.Errorf("write the archive: %w", err)
		}
	}
	if err := archive.Close(); err != nil {
		return fmt.Errorf("write the archive: %w", err)
	}
	if err := packed.Close(); err != nil {
		return fmt.Errorf("write the archive: %w", err)
	}
	return nil
}

func (b *bundle) readme() []byte {
	var out bytes.Buffer
	fmt.Fprintf(&out, "# Bus %q at %s\n\nCollected by %s from %s.\n", b.name, b.at.UTC().Format(time.RFC3339), b.o.By, b.c.Server())
	if b.summary != "" {
		fmt.Fprintf(&out, "\n```\n%s```\n", b.summary)
	}
	list := func(title string, items []string) {
		if len(items) > 0 {
			fmt.Fprintf(&out, "\n%s:\n\n- %s\n", title, strings.Join(items, "\n- "))
		}
	}
	list("These "+mixed, b.strays)
	list("Could not be had", b.missing)
	out.WriteString("\n| file | what it holds |\n|---|---|\n")
	for _, f := range b.files {
		fmt.Fprintf(&out, "| %s | %s |\n", f.name, f.about)
	}
	out.WriteString("\nLeft out on purpose: tokens, and of dead letters the payloads and headers")
	if !b.o.Errors {
		out.WriteString(" and the texts of errors")
	}
	out.WriteString(".\nThe history has the names of people and the reasons that they gave; stacks have the names of\nfunctions and the profile labels of the program. Read it before you pass it on.\n")
	return out.Bytes()
}
