package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sedabus/seda/cmd/sedactl/internal/reading"
	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

const resourceHelp = `A RESOURCE is bus, the name of a stage such as parse, or one of its parts:
parse/credit, parse/shedder. A stage that is called bus is stages/bus.`

func newGet(env *Env) *cobra.Command {
	return remote(env, &cobra.Command{
		Use:   "get [RESOURCE]",
		Short: "Shows statistics and settings",
		Long: `Shows the statistics of all stages, or statistics and settings of a RESOURCE. The
default of a setting is what the program set itself; another value is yellow.
Counts and times are those since the program started: sedactl top shows the last
five seconds, and sedactl advice the last ten to twenty, or a long call or two.

` + resourceHelp,
		Example: `  sedactl get
  sedactl get parse
  sedactl get parse/shedder -o yaml`,
		Args:              atMost(1),
		ValidArgsFunction: completeResource(env),
	}, runGet)
}

func runGet(ctx context.Context, s *session, args []string) error {
	var a client.Answer
	ctx = client.Keep(ctx, &a)
	if len(args) == 0 {
		all, err := s.client.Stages(ctx)
		if err != nil {
			return err
		}
		return s.show(&a, func() []table.Line { return append(busLines(&all.Bus), stageLines(all.Stages)...) })
	}
	switch name := resource(args[0]); {
	case name == "bus":
		b, err := s.client.Bus(ctx)
		if err != nil {
			return err
		}
		return s.show(&a, func() []table.Line { return append(busLines(&b.Bus), settingLines(b.Settings)...) })
	case strings.Count(name, "/") == 1:
		d, err := s.client.Stage(ctx, strings.TrimPrefix(name, "stages/"))
		if err != nil {
			return err
		}
		return s.show(&a, func() []table.Line {
			lines := append(stageLines([]api.Stage{d.Stage}), heatLines(d.Stage.Heat)...)
			if d.CreditWindow != nil {
				lines = append(lines, table.Text(fmt.Sprintf("credits: window %s, in the hands of producers %s, in use %s, free %s",
					table.Count(*d.CreditWindow), table.Count(d.CreditsInHand), table.Count(d.CreditsUsed), table.Count(d.CreditsFree))))
			}
			return append(append(lines, table.Line{}), settingLines(d.Settings)...)
		})
	default:
		r, err := s.client.Settings(ctx, name)
		if err != nil {
			return ofPart(name, err)
		}
		return s.show(&a, func() []table.Line { return settingLines(r.Settings) })
	}
}

// resource gives what people type the name that it has in the API.
func resource(arg string) string {
	if arg == "bus" || strings.HasPrefix(arg, "stages/") {
		return arg
	}
	return "stages/" + arg
}

// ofPart does not blame the server's release for a part that this one does not know either, nor
// its address for a path without settings, such as advice. The server is asked first, since a newer one may have it.
func ofPart(resource string, err error) error {
	path := strings.SplitN(resource, "/", 3)
	if len(path) < 3 || slices.Contains(parts, path[2]) || !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, client.ErrNotAPI) {
		return err
	}
	return &failure{fmt.Errorf("there is no %q: the parts of a stage are %s", path[1]+"/"+path[2], strings.Join(parts, " and ")), ExitNotFound}
}

// busLines is the account in a line, what is wrong with the bus, and the holds.
func busLines(b *api.Bus) []table.Line {
	lines := []table.Line{{
		{Text: table.Clean(strings.TrimSpace("bus " + b.Name)), Style: table.Bold},
		{Text: table.Clean(" " + b.Phase)},
		{Text: fmt.Sprintf("  accepted %s = completed %s + dead-lettered %s + dropped %s + abandoned %s + pending %s",
			table.Count(b.Accepted), table.Count(b.Completed), table.Count(b.Lettered), table.Count(reading.Total(b.Dropped)), table.Count(b.Abandoned), table.Count(b.Pending))},
	}}
	if b.JournalHangs != nil {
		lines = append(lines, table.Line{{Text: "no call of the journal has returned since " + moment(*b.JournalHangs), Style: table.Red}})
	}
	if b.JournalErrors > 0 { // it may have been long ago
		lines = append(lines, table.Line{{Text: "entries that the journal has failed to record since the start: " + table.Count(b.JournalErrors), Style: table.Yellow}})
	}
	if b.CallbackHangs != nil {
		lines = append(lines, table.Line{{Text: "a completion callback has not returned since " + moment(*b.CallbackHangs), Style: table.Red}})
	}
	if b.CallbacksBehind > 0 {
		lines = append(lines, table.Line{{Text: table.Count(b.CallbacksBehind) + " completion callbacks wait for a slow one, and handlers with them", Style: table.Red}})
	}
	for _, st := range b.Stalled {
		text := fmt.Sprintf("shard %d is held up by a handler of %s since %s", st.Shard, st.Stage, st.Since.Local().Format("15:04:05"))
		lines = append(lines, table.Line{{Text: table.Clean(text), Style: table.Red}})
	}
	if b.SheddingOff {
		lines = append(lines, table.Line{{Text: "shedding is off in all stages", Style: table.Yellow}})
	}
	return append(append(lines, holdLines("admission is paused", b.Holds)...), table.Line{})
}

func holdLines(what string, holds []api.Hold) (lines []table.Line) {
	for _, h := range holds {
		text := fmt.Sprintf("%s by %s since %s", what, h.By, moment(h.Since))
		if h.Why != "" {
			text += ": " + h.Why
		}
		if h.Until != nil {
			text += ", until " + moment(*h.Until)
		}
		lines = append(lines, table.Line{{Text: table.Clean(text), Style: table.Yellow}})
	}
	return lines
}

// moment writes a time, with its day unless that is today.
func moment(t time.Time) string {
	return strings.TrimPrefix(stamp(t), time.Now().Format(time.DateOnly)+" ")
}

func stageLines(stages []api.Stage) []table.Line {
	columns := []table.Column{
		{Title: "STAGE"},
		{Title: "DEPTH", Right: true},
		{Title: "CAPACITY", Right: true},
		{Title: "RUNNING", Right: true},
		{Title: "CONCURRENCY", Right: true},
		{Title: "WAIT p99", Right: true},
		{Title: "SERVICE", Right: true},
		{Title: "ENTERED", Right: true},
		{Title: "LETTERS", Right: true},
		{Title: "DROPPED"},
		{Title: "REFUSED"},
	}
	var rows [][]table.Span
	var holds []table.Line
	for i := range stages {
		s := &stages[i]
		concurrency := table.Count(s.Concurrency)
		if s.Pull { // its bound says nothing of how many consumers there are
			concurrency = "pulled"
		}
		rows = append(rows, cells(s.Name, table.Count(s.Depth), table.Count(s.Capacity), table.Count(s.InFlight), concurrency,
			short(s.Wait.P99), short(s.Service.Mean), table.Count(s.Entered), table.Count(s.Lettered), reasons(s.Dropped), reasons(s.Refused)))
		holds = append(holds, troubleLines(s)...)
		holds = append(holds, holdLines(s.Name+" is suspended", s.Holds)...)
		if s.Suspended && len(s.Holds) == 0 {
			holds = append(holds, table.Line{{Text: s.Name + " is suspended; sedactl get " + s.Name + " says by whom", Style: table.Yellow}})
		}
	}
	return append(grid(columns, rows, "the bus has no stages"), holds...)
}

// longWait is how long nothing should have to wait before somebody is told.
const longWait = 5 * time.Second

// troubleLines says what the table has no column for, since it is rare.
func troubleLines(s *api.Stage) (lines []table.Line) {
	say := func(is bool, format string, v ...any) {
		if is {
			lines = append(lines, table.Line{{Text: s.Name + ": " + fmt.Sprintf(format, v...), Style: table.Yellow}})
		}
	}
	say(s.Stuck > 0, "%s, and not back; sedactl inflight %s tells more",
		table.Counted(s.Stuck, "of its handlers is cancelled or over its time limit", "of its handlers are cancelled or over their time limit"), s.Name)
	long := reading.Straggler(s)
	say(long != "", "%s", long)
	say(s.Straggler && s.BehindKeys > 0, "waiting for a key that is taken: %s", table.Count(s.BehindKeys))
	say(s.Parked > 0, "%s parked: the next stage is full, or its shedder or credits let no more in; sedactl advice shows which stage is too busy", table.Counted(s.Parked, "done here is", "done here are"))
	why := reading.HeldUp(s)
	say(why != "", "%s", why)
	say(s.Detached > 0, "%s detached for lagging since the start; sedactl graph shows who gets no more copies", table.Counted(int(s.Detached), "subscriber was", "subscribers were"))
	lacking := "room"
	if s.Full == "credit" {
		lacking = "credits, or for room in a later stage"
	}
	say(s.Waiters > 0, "%s for %s", table.Counted(s.Waiters, "publisher waits", "publishers wait"), lacking)
	oldest, err := time.ParseDuration(s.OldestWait)
	say(err == nil && oldest >= longWait, "the oldest has waited for %s%s", table.Duration(oldest), longWaitFor(s))
	return lines
}

// longWaitFor is the cause of a long wait that no other line tells, since a short one for it is no trouble.
func longWaitFor(s *api.Stage) string {
	switch {
	case s.WaitsFor == api.WaitsForConsumers:
		return "; its consumers do not keep up, or there are none"
	case s.WaitsFor == api.WaitsForKeys && s.InFlight == 0 && s.Delayed > s.Postponed:
		return "; work stands behind retries of its keys"
	case s.WaitsFor == api.WaitsForKeys && s.BehindKeys > 0 && !s.Straggler:
		return "; work stands behind calls of its keys"
	}
	return ""
}

// heatLines says how unevenly the shards do a stage's work, if there are any.
func heatLines(h *api.Heat) []table.Line {
	if h == nil || h.ShardShare == 0 {
		return nil
	}
	text := fmt.Sprintf("shard %d is the busiest, with %.0f%% of recent work", h.Shard, 100*h.ShardShare)
	if h.KeyShare > 0 {
		text += fmt.Sprintf("; one key causes %.0f%%", 100*h.KeyShare)
	}
	return []table.Line{table.Text(text)}
}

// reasons writes counts with the largest first.
func reasons(counts map[string]uint64) string {
	names := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		if counts[a] != counts[b] {
			return int(min(1, max(-1, int64(counts[b])-int64(counts[a]))))
		}
		return strings.Compare(a, b)
	})
	for i, name := range names {
		names[i] = name + " " + table.Count(counts[name])
	}
	if len(names) == 0 {
		return "-"
	}
	return strings.Join(names, ", ")
}

func settingLines(settings map[string]api.Setting) []table.Line {
	columns := []table.Column{{Title: "SETTING"}, {Title: "VALUE", Right: true}, {Title: "DEFAULT", Right: true}, {Title: "UNIT"}, {Title: "BOUNDS"}, {Title: "OWNER"}}
	var rows [][]table.Span
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		v := settings[name]
		row := cells(name, inWords(&v, v.Value), inWords(&v, v.Baseline), v.Unit, bounds(&v), owner(v.Owner))
		if string(v.Value) != string(v.Baseline) {
			row[1].Style = table.Yellow
		}
		rows = append(rows, row)
	}
	lines := grid(columns, rows, "there are no settings")
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		lines = append(lines, remark(name, settings[name].Note)...)
	}
	return lines
}

// remark says why another value is in force than was set.
func remark(name, note string) []table.Line {
	if note == "" {
		return nil
	}
	return []table.Line{table.Text(name + ": " + note)}
}

// inWords says what a value of 0 stands for, so that nobody takes it for nothing.
func inWords(s *api.Setting, v json.RawMessage) string {
	text := plain(v)
	if s.Zero != "" && (text == "0" || text == "0s") {
		return text + " (" + s.Zero + ")"
	}
	return text
}

// plain writes a value without the quotes of JSON.
func plain(v json.RawMessage) string {
	var s string
	if json.Unmarshal(v, &s) == nil {
		return s
	}
	return string(v)
}

func bounds(v *api.Setting) string {
	var parts []string
	seconds := ""
	if v.Unit == "duration" {
		seconds = "s"
	}
	add := func(word string, n *float64) {
		if n != nil {
			parts = append(parts, fmt.Sprintf("%s %g%s", word, *n, seconds))
		}
	}
	add("from", v.Min)
	add("to", v.Max)
	add("by at most", v.MaxStep)
	if len(v.Options) > 0 {
		parts = append(parts, "one of "+strings.Join(v.Options, ", "))
	}
	if v.Interval != "" {
		parts = append(parts, "once in "+v.Interval)
	}
	return strings.Join(parts, " ")
}

func owner(o *api.Owner) string {
	if o == nil {
		return ""
	}
	end := "then it stays"
	if o.OnExpiry == "revert" {
		end = "then the default again"
	}
	return fmt.Sprintf("%s (%s) for %s, %s", o.Actor, o.Kind, short(o.Left), end)
}
