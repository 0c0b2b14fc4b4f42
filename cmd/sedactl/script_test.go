package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/pprof"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"go.yaml.in/yaml/v3"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"sedactl": main})
}

// TestScripts runs the command against a real server, one for each script. Of
// the two stages parse passes on to store, and a payload says what store makes of
// it: "bad" fails, "slow" waits for the command release.
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/script",
		RequireExplicitExec: true,
		Setup:               setup,
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"change":    change,
			"complete":  complete,
			"exits":     exits,
			"interrupt": interrupt,
			"publish":   publish,
			"queue":     queue,
			"release":   func(ts *testscript.TestScript, _ bool, _ []string) { worldOf(ts).release() },
			"shutdown":  func(ts *testscript.TestScript, _ bool, _ []string) { ts.Check(worldOf(ts).end()) },
			"started":   started,
			"stop":      func(ts *testscript.TestScript, _ bool, _ []string) { worldOf(ts).open.CloseClientConnections() },
		},
	})
}

// world is what a script runs against.
type world struct {
	env     []string // of commands
	bus     *bus.Bus
	open    *httptest.Server
	started chan struct{} // one for each slow payload
	gate    chan struct{}
	release func()
}

type worldKey struct{}

func worldOf(ts *testscript.TestScript) *world {
	w, _ := ts.Value(worldKey{}).(*world)
	return w
}

const (
	readToken  = "a-token-to-read-with"
	writeToken = "a-token-to-write-with"
)

// setup gives the script a server that is open at SEDA_SERVER, below it an older
// and a newer one, and one that asks for a token at SECURE.
func setup(env *testscript.Env) error {
	w := &world{started: make(chan struct{}), gate: make(chan struct{})}
	w.release = sync.OnceFunc(func() { close(w.gate) })
	if err := w.start(); err != nil {
		return err
	}
	files := map[string]string{"read.token": readToken, "write.token": writeToken, "wrong.token": "a-token-of-another-door"}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(env.WorkDir, name), []byte(text+"\n"), 0o600); err != nil {
			return err
		}
	}
	bounds := map[string]tune.Bound{"concurrency": {Min: 1, Max: 64, MaxStep: 20}}
	open, err := tune.New(w.bus, tune.Options{Open: true, Bounds: bounds})
	if err != nil {
		return err
	}
	secure, err := tune.New(w.bus, tune.Options{Tokens: []tune.Token{
		{Name: "reader", Path: filepath.Join(env.WorkDir, "read.token"), Role: tune.Read},
		{Name: "writer", Path: filepath.Join(env.WorkDir, "write.token"), Role: tune.Write},
	}})
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("/", open)
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.Handle("/old/", http.StripPrefix("/old", older(open)))
	mux.Handle("/new/", http.StripPrefix("/new", newer(open)))
	w.open = httptest.NewServer(mux)
	locked := httptest.NewServer(secure)
	env.Setenv("SEDA_SERVER", w.open.URL)
	env.Setenv("SECURE", locked.URL)
	env.Setenv("SEDA_ACTOR", "ann")
	env.Setenv("TZ", "UTC")
	w.env = env.Vars
	env.Values[worldKey{}] = w
	env.Defer(func() {
		w.release()
		w.open.Close()
		locked.Close()
		open.Close()
		secure.Close()
		if err := w.end(); err != nil {
			env.T().Fatal(err)
		}
	})
	return nil
}

func (w *world) start() error {
	b, err := bus.New(bus.Config{Name: "shop", NewShedder: shedder.Default})
	if err != nil {
		return err
	}
	w.bus = b
	for _, v := range []struct {
		name string
		h    bus.Handler
	}{
		{"parse", func(context.Context, *bus.Envelope) error { return nil }},
		{"store", func(ctx context.Context, e *bus.Envelope) error {
			switch e.Payload {
			case "bad":
				return errors.New("no room on the disk")
			case "slow":
				w.started <- struct{}{}
				select {
				case <-w.gate:
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			return nil
		}},
	} {
		s, err := b.Stage(v.name, bus.StageConfig{Capacity: 100, Concurrency: 4, Full: bus.Reject})
		if err != nil {
			return err
		}
		if err := s.Handle(v.h); err != nil {
			return err
		}
	}
	return b.Start()
}

// end ends with the account.
func (w *world) end() error {
	w.bus.SetShedding(false)
	for _, s := range w.bus.Stages() {
		for _, h := range s.Holds() {
			s.Resume(h.By)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := w.bus.Shutdown(ctx)
	var s bus.Stats
	w.bus.ReadStats(&s)
	return errors.Join(err, s.Check())
}

// older is a server that knows the first paths of the API alone.
func older(now http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/me", "/v1/graph", "/v1/events", "/openapi.json":
			r.URL.Path = "/v1/nothing"
		}
		now.ServeHTTP(w, r)
	})
}

// newer is a server whose answers, and the parts that they list, have a field
// more: colour.
func newer(now http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		now.ServeHTTP(answer, r)
		maps.Copy(w.Header(), answer.Header())
		w.Header().Del("Content-Length")
		w.WriteHeader(answer.Code)
		var body any
		if err := json.Unmarshal(answer.Body.Bytes(), &body); err != nil {
			panic(err)
		}
		paint(body)
		_ = json.NewEncoder(w).Encode(body) //nolint:errchkjson // the client notices
	})
}

func paint(v any) {
	switch v := v.(type) {
	case []any:
		for _, e := range v {
			paint(e)
		}
	case map[string]any:
		for _, e := range v {
			if list, ok := e.([]any); ok {
				paint(list)
			}
		}
		v["colour"] = "blue"
	}
}

// exits runs a command and checks its exit code.
func exits(ts *testscript.TestScript, _ bool, args []string) {
	if len(args) < 2 {
		ts.Fatalf("usage: exits CODE command...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Fatalf("%v", err)
		}
		got = exit.ExitCode()
	}
	if got != want {
		ts.Fatalf("exit code %d, want %d", got, want)
	}
}

// complete asks for words as a shell does, and checks that a line matches its first argument. The
// command gives the server one second, so a try that has taken as long in vain is made again.
func complete(ts *testscript.TestScript, _ bool, args []string) {
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	for range 10 {
		began := time.Now()
		ts.Check(ts.Exec("sedactl", append([]string{"__complete"}, args[1:]...)...))
		if want.MatchString(ts.ReadFile("stdout")) {
			return
		}
		if time.Since(began) < time.Second {
			break
		}
	}
	ts.Fatalf("no match for %#q", args[0])
}

// interrupt runs a command that prints events, interrupts it once it has printed a
// line, and checks its exit code and that it broke none of its results off.
func interrupt(ts *testscript.TestScript, _ bool, args []string) {
	if len(args) < 2 {
		ts.Fatalf("usage: interrupt CODE command...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	cmd := exec.Command(args[1], args[2:]...)
	cmd.Dir, cmd.Env, cmd.Stderr = ts.MkAbs("."), worldOf(ts).env, ts.Stderr()
	pipe, err := cmd.StdoutPipe()
	ts.Check(err)
	ts.Check(cmd.Start())
	out := bufio.NewReader(pipe)
	first, err := out.ReadBytes('\n')
	if err == nil {
		err = cmd.Process.Signal(os.Interrupt)
	}
	rest, readErr := io.ReadAll(out)
	_ = cmd.Wait() // the exit code says it
	text := append(first, rest...)
	_, writeErr := ts.Stdout().Write(text)
	ts.Check(errors.Join(err, readErr, writeErr))
	if got := cmd.ProcessState.ExitCode(); got != want {
		ts.Fatalf("exit code %d, want %d", got, want)
	}
	ts.Check(whole(text))
}

// whole checks lines, of JSON if they begin like it, or documents of YAML.
func whole(text []byte) error {
	if !bytes.HasSuffix(text, []byte("\n")) {
		return fmt.Errorf("the last line has no end: %q", text)
	}
	var next func(any) error
	switch {
	case bytes.HasPrefix(text, []byte("{")):
		next = json.NewDecoder(bytes.NewReader(text)).Decode
	case bytes.HasPrefix(text, []byte("---\n")):
		next = yaml.NewDecoder(bytes.NewReader(text)).Decode
	default:
		return nil
	}
	for {
		var event struct{}
		err := next(&event)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%w in %q", err, text)
		}
	}
}

// change waits for the first change that was made through the API. The command
// watch would print changes of state too, and how many it sees depends on when it
// connects.
func change(ts *testscript.TestScript, _ bool, _ []string) {
	c, err := client.New(client.Config{Server: ts.Getenv("SEDA_SERVER")})
	ts.Check(err)
	for e, err := range c.Events(context.Background(), "0") {
		ts.Check(err)
		if e.Change != nil {
			return
		}
	}
}

// queue sends payloads to store, with a key and a header that nobody may see, and
// waits for the end of those that are not slow.
func queue(ts *testscript.TestScript, _ bool, args []string) {
	s, _ := worldOf(ts).bus.Lookup("store")
	for _, payload := range args {
		e := &bus.Envelope{Payload: payload, Key: "s3cret", Headers: []bus.Header{{Name: "auth", Value: "s3cret"}}}
		if payload == "slow" {
			ts.Check(s.Publish(context.Background(), e))
			continue
		}
		_, err := s.Call(context.Background(), e)
		ts.Check(err)
	}
}

// started waits until so many more handlers have a slow payload.
func started(ts *testscript.TestScript, _ bool, args []string) {
	n, err := strconv.Atoi(args[0])
	ts.Check(err)
	for range n {
		<-worldOf(ts).started
	}
}

// publish sends payloads through both stages and waits until they are done, or
// in the handler for slow ones.
func publish(ts *testscript.TestScript, _ bool, args []string) {
	w := worldOf(ts)
	first, _ := w.bus.Lookup("parse")
	for _, payload := range args {
		done := make(chan struct{})
		ts.Check(first.Publish(context.Background(), &bus.Envelope{
			Payload: payload, Slip: bus.Via("store"), OnDone: func(bus.Result) { close(done) },
		}))
		if payload == "slow" {
			<-w.started
		} else {
			<-done
		}
	}
}
