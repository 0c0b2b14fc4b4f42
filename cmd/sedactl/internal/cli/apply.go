package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

const applyLong = `Brings settings to what a file declares. The file is YAML or JSON, - is standard
input:

  bus:
    max_handlers: 64
  stages:
    parse:
      concurrency: 8
      capacity: 2000
      shedder: {mode: observe}
    store:
      concurrency: null    # what the program set itself
      credit: {window: 12}

Settings that the file does not name stay. First the server checks everything and
the differences are shown; nothing is changed if any of it is refused, or with
--dry-run. If a change fails after that, because somebody else was quicker, those
before it are taken back; but dead letters that a lower letters_max_* has deleted
stay gone. If the program restarts meanwhile, apply fails, and the new run gets
none of the file. The check and the notes of a dry run, such as where a window
ends, go by the other resources as they are, not as the file would make them. So
where a stage may have no more handlers than there are shards, change the two one
after the other, or give it the concurrency 0, which follows the shards.`

// declaration is a file of settings.
type declaration struct {
	Bus    map[string]any            `yaml:"bus"`
	Stages map[string]map[string]any `yaml:"stages"`
}

func (v *declaration) decode(raw []byte) error {
	if err := decodeYAML(raw, v); err != nil {
		return err
	}
	var doc yaml.Node
	return errors.Join(yaml.Unmarshal(raw, &doc), octalValue(&doc))
}

// octal are the numbers, without their underscores, that a zero in front makes others: 0100 is 64, but 07 is 7 and 090 is 90.
var octal = regexp.MustCompile(`^([-+]?)0+([1-7][0-7]+)$`)

// octalValue finds such a value. It is refused, not read as people do: the same file would then mean another number than it did.
func octalValue(n *yaml.Node) error {
	for i, c := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 {
			continue // a name stays as it is written
		}
		if m := octal.FindStringSubmatch(strings.ReplaceAll(c.Value, "_", "")); m != nil && c.Kind == yaml.ScalarNode && c.ShortTag() != "!!str" {
			return fmt.Errorf("line %d: YAML takes %s for a number to the base 8: write %s%s if that is meant", c.Line, c.Value, m[1], m[2])
		}
		if err := octalValue(c); err != nil {
			return err
		}
	}
	return nil
}

// parts of a stage that are resources of their own.
var parts = []string{"credit", "shedder"}

func newApply(env *Env) *cobra.Command {
	t, file, exitCode := &terms{}, "", false
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Brings settings to what a file declares",
		Long:  applyLong,
		Example: `  sedactl apply -f settings.yaml --dry-run -m "weekend"
  sedactl apply -f settings.yaml -m "weekend"`,
		Args: atMost(0),
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "file with the settings; - is standard input; required")
	t.add(cmd)
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, fmt.Sprintf("with --dry-run: exit with %d if something would change", ExitDifferent))
	return remote(env, cmd, func(ctx context.Context, s *session, _ []string) error {
		switch {
		case file == "":
			return misused("name a file with -f")
		case exitCode && !t.dryRun:
			return misused("--exit-code needs --dry-run")
		}
		if err := needReason(t.reason); err != nil {
			return err
		}
		raw, name, err := readFile(ctx, env, file)
		if err != nil {
			return err
		}
		writes, err := parseDeclaration(raw)
		if err != nil {
			return misused("%s: %w", name, err)
		}
		return apply(ctx, s, t, writes, exitCode)
	})
}

// resourceWrite is what a file declares for one resource.
type resourceWrite struct {
	resource string
	settings map[string]json.RawMessage
	run      string // of the program that is read and written; "" until one has answered
	version  uint64
	was      map[string]api.Setting // at that version
	done     *api.Written           // the dry run's answer until it is done
	answer   client.Answer          // the same as it came
	made     bool                   // it was written, if only for a hold
}

func parseDeclaration(raw []byte) ([]*resourceWrite, error) {
	var v declaration
	if err := v.decode(raw); err != nil {
		return nil, err
	}
	out, err := v.writes()
	if err == nil && !slices.ContainsFunc(out, (*resourceWrite).declares) {
		err = errors.New("declares no settings; it needs bus or stages")
	}
	return out, err
}

// writes has one for each resource, also for a part that is named both below its stage and as parse/shedder:
// a second write would take the first for the change of somebody else.
func (v *declaration) writes() (out []*resourceWrite, err error) {
	of := map[string]*resourceWrite{}
	add := func(resource string, settings map[string]any) {
		for _, name := range slices.Sorted(maps.Keys(settings)) {
			if of[resource] == nil {
				of[resource] = &resourceWrite{resource: resource, settings: map[string]json.RawMessage{}}
				out = append(out, of[resource])
			}
			err = errors.Join(err, of[resource].declare(name, settings[name]))
		}
	}
	add("bus", v.Bus)
	for _, stage := range slices.Sorted(maps.Keys(v.Stages)) {
		settings, before := v.Stages[stage], len(out)
		inner := map[string]map[string]any{}
		for _, part := range parts {
			if its, ok := settings[part].(map[string]any); ok || settings[part] == nil {
				inner[part] = its
				delete(settings, part)
			}
		}
		add("stages/"+stage, settings) // first: what the server says of a window depends on the capacity
		for _, part := range parts {
			add("stages/"+stage+"/"+part, inner[part])
		}
		if len(out) == before && of["stages/"+stage] == nil {
			out = append(out, &resourceWrite{resource: "stages/" + stage})
		}
	}
	return out, err
}

// declares is false for a stage that is named without settings. It is only read, since its name may be misspelt.
func (w *resourceWrite) declares() bool { return len(w.settings) > 0 }

func (w *resourceWrite) declare(name string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("%s %s: %w", w.resource, name, err)
	}
	if other, twice := w.settings[name]; twice && !bytes.Equal(other, b) {
		return fmt.Errorf("%s %s is set twice, to %s and to %s", w.resource, name, other, b)
	}
	w.settings[name] = b
	return nil
}

// apply has everything checked before anything is changed. It writes only to the run of the program that
// answered first: another has the same versions, and would take the rest of the file without its first part.
func apply(ctx context.Context, s *session, t *terms, writes []*resourceWrite, exitCode bool) error {
	differs := false
	var errs []error
	for _, w := range writes {
		w.run = writes[0].run
		if err := w.check(ctx, s, t); err != nil {
			if errs = append(errs, w.refusal(err)); ofAll(err) {
				break
			}
			continue
		}
		differs = differs || w.declares() && (len(w.done.Changes) > 0 || slices.ContainsFunc(w.done.Owners, otherOwner))
	}
	if len(errs) > 0 {
		// The first decides the exit code.
		return &failure{errors.Join(append(errs, errUnchanged)...), codeOf(errs[0])}
	}
	writes = slices.DeleteFunc(writes, func(w *resourceWrite) bool { return !w.declares() })
	if !t.dryRun {
		if err := change(client.OnlyAt(ctx, writes[0].run), s, t, writes); err != nil {
			return err
		}
	}
	if err := s.written(writes); err != nil {
		return err
	}
	if exitCode && differs {
		return &failure{nil, ExitDifferent}
	}
	return nil
}

// ofAll says that the other resources would get the same error, perhaps each after as long a wait.
func ofAll(err error) bool {
	code := codeOf(err)
	return code == ExitUnreachable || code == ExitForbidden || code == ExitCut || errors.Is(err, client.ErrOtherRun)
}

// otherOwner says whether more changes than the time that is left, which always does.
func otherOwner(c api.OwnerChange) bool {
	return c.From == nil || c.To == nil || c.From.Actor != c.To.Actor || c.From.Kind != c.To.Kind || c.From.OnExpiry != c.To.OnExpiry
}

func (s *session) written(writes []*resourceWrite) error {
	all, answers := make([]*api.Written, len(writes)), make([]*client.Answer, len(writes))
	for i, w := range writes {
		all[i], answers[i] = w.done, &w.answer
	}
	return s.showAll(answers, func() []table.Line { return writtenLines(all) })
}

// read asks the run of w, once that is known: another replica has versions and values of its own.
func (w *resourceWrite) read(ctx context.Context, s *session) error {
	var a client.Answer
	now, err := s.client.Settings(client.Keep(client.OnlyAt(ctx, w.run), &a), w.resource)
	if w.run = cmp.Or(w.run, a.Start); err == nil {
		w.version, w.was = now.Version, now.Settings
	}
	return err
}

func (w *resourceWrite) check(ctx context.Context, s *session, t *terms) error {
	err := w.read(ctx, s)
	if err != nil || !w.declares() {
		return err
	}
	dry := t.write(s, w.settings)
	dry.DryRun = true
	w.done, err = s.client.Write(client.Keep(client.OnlyAt(ctx, w.run), &w.answer), w.resource, w.version, dry)
	if err != nil || !w.needless(t) || len(w.done.Owners) == 0 {
		return err
	}
	w.done.Owners = []api.OwnerChange{} // the write that would end them is not made
	return replace(&w.answer, "owners", w.done.Owners)
}

// refusal words an error of w. What has become of the whole file is said after it.
func (w *resourceWrite) refusal(err error) error {
	return &wordedError{w.resource + ": " + strings.TrimPrefix(explained(err).Error(), errUnchanged.Error()+": "), err}
}

// needless says that the check has found nothing to write.
func (w *resourceWrite) needless(t *terms) bool {
	return len(w.done.Changes) == 0 && t.hold == "" && t.lease == ""
}

// change writes one resource after the other, and takes back what it did when
// one fails.
func change(ctx context.Context, s *session, t *terms, writes []*resourceWrite) error {
	resharded := false
	for i, w := range writes {
		err := w.write(ctx, s, t, resharded)
		if err == nil {
			resharded = resharded || slices.ContainsFunc(w.done.Changes, func(c api.Change) bool { return c.Setting == "shards" })
			continue
		}
		left := takeBack(context.WithoutCancel(ctx), s, writes[:i])
		outcome, code := errUnchanged.Error(), codeOf(err)
		switch {
		case left != nil:
			outcome = fmt.Sprintf("changed nevertheless: %v", left)
			if code != ExitUnreachable && code != ExitCut { // the others say that nothing was
				code = ExitFailure
			}
		case unanswered(err):
			outcome = "all but " + w.resource + " is as it was"
		}
		text := fmt.Sprintf("%v\n%s", w.refusal(err), outcome)
		return &failure{&wordedError{text, err}, code}
	}
	return nil
}

// write puts w into force. After a change of the shards it is checked anew: a
// concurrency that is not set has followed them, and the version with it.
func (w *resourceWrite) write(ctx context.Context, s *session, t *terms, resharded bool) error {
	if resharded {
		if err := w.check(ctx, s, t); err != nil {
			return err
		}
	}
	if w.needless(t) {
		w.done.DryRun = false // there is nothing to write into the history
		return replace(&w.answer, "dry_run", false)
	}
	done, err := s.client.Write(client.Keep(ctx, &w.answer), w.resource, w.version, t.write(s, w.settings))
	if err == nil {
		w.done, w.made = done, true
	}
	return err
}

// takeBack undoes writes, the last one first, unless somebody has changed the same
// settings since. It returns what could not be undone.
func takeBack(ctx context.Context, s *session, writes []*resourceWrite) error {
	var errs []error
	for _, w := range slices.Backward(writes) {
		if !w.made {
			continue
		}
		if err := w.undo(ctx, s); err != nil {
			if errors.Is(err, client.ErrOtherRun) {
				err = &wordedError{"only in the run that answered first, if that still runs", err}
			}
			errs = append(errs, w.refusal(err))
			continue
		}
		for _, c := range w.done.Changes {
			if strings.HasPrefix(c.Setting, "letters_max_") && c.Note != "" { // it was lowered, and the letters do not come back
				errs = append(errs, fmt.Errorf("%s: %s was %s for a moment: %s", w.resource, c.Setting, plain(c.To), c.Note))
			}
		}
	}
	return errors.Join(errs...)
}

// undo writes the old values, also those that are the same: that ends a hold or lease on
// them. One from before has ended as well, and is therefore made anew: the actor's own, or the lease
// of a controller, whose number would stay for ever if it is gone.
func (w *resourceWrite) undo(ctx context.Context, s *session) error {
	const why = "taken back: another part of the file was refused"
	old := maps.Clone(w.settings)
	for _, c := range w.done.Changes {
		old[c.Setting] = w.before(c)
	}
	done, err := s.client.Write(ctx, w.resource, w.done.Version, &api.Write{Actor: s.actor, Reason: why, Settings: old})
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		o := w.was[name].Owner
		if o == nil {
			continue
		}
		left, _ := time.ParseDuration(o.Left) // else the least that there is
		t := terms{reason: why, onExpiry: o.OnExpiry, hold: max(left, time.Second).String()}
		if o.Kind == "lease" {
			t.hold, t.lease = "", t.hold
		}
		again := t.write(s, map[string]json.RawMessage{name: old[name]})
		if o.Actor != s.actor {
			again.Actor, again.Reason = o.Actor, "given back by "+s.actor+": another part of the file was refused"
		}
		if done, err = s.client.Write(ctx, w.resource, done.Version, again); err != nil {
			return err
		}
	}
	return nil
}

// before is what to write to undo c. Only its note tells whether a number has followed another.
func (w *resourceWrite) before(c api.Change) json.RawMessage {
	was := w.was[c.Setting]
	follow, can := map[string]string{"shards": "-1", "concurrency": "0"}[c.Setting]
	switch {
	case can && was.Note == "": // it was fixed, even if the program's own follows and is the same for now
		return c.From
	case can && strings.HasPrefix(was.Note, "it follows") && was.Max == nil && was.MaxStep == nil: // with these only the program's own does
		return json.RawMessage(follow)
	case bytes.Equal(c.From, was.Baseline): // the program's own may be more than its number
		return json.RawMessage("null")
	}
	return c.From
}
