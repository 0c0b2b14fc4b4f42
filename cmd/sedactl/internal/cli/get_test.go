package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/cmd/sedactl/internal/table"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

func TestGetTellsOfShardsOnlyWhereThereAreSome(t *testing.T) {
	t.Parallel()
	texts := func(lines []table.Line) (out []string) {
		for _, l := range lines {
			out = append(out, l.String())
		}
		return out
	}
	since := time.Date(2030, 1, 2, 3, 4, 5, 0, time.Local)
	require.Contains(t, texts(busLines(&api.Bus{Shards: 8, Stalled: []api.Stall{{Shard: 3, Stage: "pay", Since: since}}})),
		"shard 3 is held up by a handler of pay since 03:04:05")
	require.Equal(t, []string{"shard 0 is the busiest, with 53% of recent work; one key causes 41%"}, texts(heatLines(&api.Heat{ShardShare: .53, KeyShare: .41})))
	require.Equal(t, []string{"shard 2 is the busiest, with 13% of recent work"}, texts(heatLines(&api.Heat{Shard: 2, ShardShare: .13})))
	require.Empty(t, heatLines(&api.Heat{}), "it has done nothing")
	require.Empty(t, heatLines(nil))
	require.Equal(t, []string{
		"no call of the journal has returned since 2030-01-02 03:04:05", "a completion callback has not returned since 2030-01-02 03:04:05",
	}, texts(busLines(&api.Bus{JournalHangs: &since, CallbackHangs: &since}))[1:3])
	require.Equal(t, "entries that the journal has failed to record since the start: 1,200", texts(busLines(&api.Bus{JournalErrors: 1200}))[1])
	require.Len(t, busLines(&api.Bus{}), 2, "the account and an empty line")
}

// TestTroubleIsSaidBelowTheTable: what is rare has no column, and is what somebody
// looks for who was woken up.
func TestTroubleIsSaidBelowTheTable(t *testing.T) {
	t.Parallel()
	said := func(s api.Stage) (out []string) {
		s.Name = "parse"
		for _, l := range stageLines([]api.Stage{s})[2:] {
			out = append(out, l.String())
		}
		return out
	}
	require.Empty(t, said(api.Stage{OldestWait: "4.9s"}))
	require.Equal(t, []string{
		"parse: 4 of its handlers are cancelled or over their time limit, and not back; sedactl inflight parse tells more",
		"parse: 1,200 done here are parked: the next stage is full, or its shedder or credits let no more in; sedactl advice shows which stage is too busy",
		"parse: 3 publishers wait for room",
		"parse: the oldest has waited for 9.07s",
	}, said(api.Stage{Stuck: 4, Parked: 1200, Waiters: 3, OldestWait: "9.07s"}))
	require.Regexp(t, "1 of its handlers is .* 1 done here is .* 1 publisher waits", strings.Join(said(api.Stage{Stuck: 1, Parked: 1, Waiters: 1}), " "))
	require.Empty(t, said(api.Stage{OldestCall: "1h", BehindKeys: 3}), "that may be what its calls take")
	require.Equal(t, []string{
		"parse: a call has run for 1m12s, far longer than others; see sedactl inflight parse", "parse: waiting for a key that is taken: 1,200",
	}, said(api.Stage{Straggler: true, OldestCall: "1m12.3s", BehindKeys: 1200}))
}

// The table shows such a stage as full, beside idle handlers.
func TestAStageSaysWhatIsNotDue(t *testing.T) {
	t.Parallel()
	said := func(s api.Stage) string {
		s.WaitsFor = "delays"
		return troubleLines(&s)[0].String()
	}
	require.Contains(t, said(api.Stage{Delayed: 100, Postponed: 10}), "it waits for retries")
	require.Contains(t, said(api.Stage{Delayed: 100, Postponed: 90}), "published for later")
	require.Contains(t, said(api.Stage{Delayed: 11, Postponed: 10, InOrder: true}), "it waits for retries")
}

func TestALongWaitIsToldWithItsCause(t *testing.T) {
	t.Parallel()
	for want, s := range map[string]api.Stage{
		"consumers do not keep up":   {WaitsFor: api.WaitsForConsumers},
		"behind retries of its keys": {WaitsFor: api.WaitsForKeys, Delayed: 1, BehindKeys: 99},
		"behind calls of its keys":   {WaitsFor: api.WaitsForKeys, InFlight: 1, BehindKeys: 99},
	} {
		assert.Empty(t, troubleLines(&s), want)
		s.OldestWait = "1m"
		assert.Contains(t, troubleLines(&s)[0].String(), want)
	}
}

// A stage that starves is empty: who is told that it lacks room raises the capacity.
func TestPublishersOfACreditStageWaitForCredits(t *testing.T) {
	t.Parallel()
	lines := troubleLines(&api.Stage{Name: "parse", Full: "credit", Capacity: 64, Waiters: 3})
	require.Len(t, lines, 1)
	require.Equal(t, "parse: 3 publishers wait for credits, or for room in a later stage", lines[0].String())
}

// sedactl get counts as running in a topic what its subscribers have yet to finish.
func TestInFlightDoesNotDenyWhatATopicHasInFlight(t *testing.T) {
	t.Parallel()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", api.TypeJSON)
		body := `{"stage":{"name":"events","topic":true,"in_flight":72},"settings":{}}`
		if strings.HasSuffix(r.URL.Path, "/inflight") {
			body = `{"in_flight":[]}`
		}
		_, _ = io.WriteString(w, body) // the command misses it
	}))
	defer srv.Close()
	got := world{}.call("inflight", "events", "--server", srv.URL)
	assert.Equal(t, result{ExitOK, "events is a topic: ask its subscribers, which sedactl graph shows\n", ""}, got)
}

// Its bound would read as a thousand handlers that are idle.
func TestAPullStageIsListedWithoutAConcurrency(t *testing.T) {
	t.Parallel()
	row := stageLines([]api.Stage{{Name: "out", Capacity: 50, InFlight: 2, Concurrency: 1024, Pull: true}})[1]
	require.Regexp(t, `^out +0 +50 +2 +pulled `, row.String())
}

// answering is a server that says the same to everything.
func answering(t *testing.T, kind, body string) string {
	t.Helper()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", kind)
		_, _ = io.WriteString(w, body) // the command misses it
	}))
	t.Cleanup(srv.Close)
	return srv.URL
}

func TestTextsOfOthersDoNotSteerTheTerminal(t *testing.T) {
	t.Parallel()
	const text = `"\u001b[2J` + "\u009b" + `2J"` // JSON needs no escape for the second
	for _, c := range []struct{ args, kind, body string }{
		{"dlq show 1 --content", api.TypeJSON, `{"redacted":false,"headers":{` + text + `:"v"}}`},
		{"dlq show 1 -o json", api.TypeJSON, `{"attempts":1,"error":` + text + `}`},
		{"dlq redrive 1 -m x", api.TypeJSON, `{"redriven":0,"refused":1,"error":` + text + `}`},
		{"get parse/credit", api.TypeJSON, `{"settings":{"window":{"note":` + text + `}}}`},
		{"get", api.TypeProblem, `{"reason":"conflict","detail":` + text + `}`},
		{"watch --limit 1 -o json", api.TypeEvents, "event: change\ndata: {\"reason\":" + text + "}\n\n"},
	} {
		got := world{}.call(append(strings.Fields(c.args), "--server", answering(t, c.kind, c.body))...)
		all := got.out + got.errors
		assert.Contains(t, all, "2J", c.args)
		assert.False(t, strings.ContainsAny(all, "\x1b\u009b"), "%s: %q", c.args, all)
	}
}

// After one of these a terminal may show the rest of the line in another order.
func TestTextsOfOthersDoNotReorderALine(t *testing.T) {
	t.Parallel()
	const turns = "\u202a\u202e\u2066\u2069"
	const text = `"a\\` + turns + `\nthe end"`
	for _, c := range []struct{ args, kind, body string }{
		{"dlq show 1", api.TypeJSON, `{"attempts":1,"error":` + text + `}`},
		{"dlq show 1 -o json", api.TypeJSON, `{"attempts":1,"error":` + text + `}`},
		{"dlq show 1 --content -o yaml", api.TypeJSON, `{"redacted":false,"headers":{` + text + `:` + text + `}}`},
		{"get", api.TypeProblem, `{"reason":"conflict","detail":` + text + `}`},
		{"watch --limit 1 -o json", api.TypeEvents, "event: change\ndata: {\"reason\":" + text + "}\n\n"},
	} {
		got := world{}.call(append(strings.Fields(c.args), "--server", answering(t, c.kind, c.body))...)
		all := got.out + got.errors
		assert.Contains(t, all, "the end", c.args)
		assert.False(t, strings.ContainsAny(all, turns), "%s: %+q", c.args, all)
	}
	for _, form := range []string{formJSON, formYAML} {
		out, err := formatted([]byte(`{`+text+`:`+text+`}`), form)
		require.NoError(t, err)
		var got map[string]string
		require.NoError(t, decodeYAML(out, &got))
		const want = `a\` + turns + "\nthe end"
		assert.Equal(t, map[string]string{want: want}, got, form)
	}
}

func TestHeadersOfALetterAreInOrderAndApartFromTheirValues(t *testing.T) {
	t.Parallel()
	server := answering(t, api.TypeJSON, `{"size":-1,"redacted":false,"headers":{"traceparent":"00-4b","b":"2","a":"1"}}`)
	got := world{}.call("dlq", "show", "1", "--content", "--server", server)
	require.Equal(t, "header a        1\nheader b        2\nheader traceparent 00-4b\n", got.out)
}

// An envelope may have waited for hours before its only attempt.
func TestTheEntryOfALetterIsNotShownAsAFailure(t *testing.T) {
	t.Parallel()
	entered := time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)
	server := answering(t, api.TypeJSON, `{"attempts":1,"first":"2026-01-02T03:00:00Z","last":"2026-01-02T05:00:00Z"}`)
	got := world{}.call("dlq", "show", "1", "--server", server)
	require.Contains(t, got.out, "entered stage   "+stamp(entered)+"\ngiven up        "+stamp(entered.Add(2*time.Hour))+"\n")
}

// The letter of a failed hop names a stage that it never entered.
func TestALetterOfAHopIsNotSaidToHaveEnteredItsStage(t *testing.T) {
	t.Parallel()
	first := stamp(time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC))
	for why, want := range map[string]string{"hop_timeout": "parked          ", "no_stage": "entered parse   ", "shed": "entered parse   "} {
		server := answering(t, api.TypeJSON, `{"stage":"store","from":"parse","reason":"`+why+`","attempts":1,"first":"2026-01-02T03:00:00Z"}`)
		got := world{}.call("dlq", "show", "1", "--server", server)
		assert.Contains(t, got.out, "\n"+want+first+"\n", why)
	}
}

// New letters evict the oldest of a full store, which are those that a redrive is about to send.
func TestARedriveDoesNotSayThatEvictedLettersAreKept(t *testing.T) {
	t.Parallel()
	server := answering(t, api.TypeJSON, `{"redriven":27,"refused":73,"purged":0,"error":"bus: letter 3 is no longer in the store"}`)
	got := world{}.call("dlq", "redrive", "--all", "-m", "x", "--server", server)
	require.Equal(t, ExitFailure, got.code)
	require.Contains(t, got.errors, "73 could not be sent back and are still dead letters, unless evicted or removed meanwhile: bus: letter 3")
}

// The history of the next run is empty, whatever the one that has ended did.
func TestAWriteInDoubtSaysWhenTheHistoryDoesNotTell(t *testing.T) {
	t.Parallel()
	said := inDoubt(newPurge(&Env{}), &failure{client.ErrUnreachable, ExitUnreachable})
	require.Contains(t, said, "sedactl history tells, unless it comes from a restarted program or another replica")
}

func TestAHoldNamesDaysOtherThanToday(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		until := now.Add(48 * time.Hour)
		got := holdLines("paused", []api.Hold{{By: "ann", Why: "x", Since: now, Until: &until}, {By: "bob", Why: "y", Since: now.Add(-48 * time.Hour)}})
		assert.Equal(t, "paused by ann since "+now.Format(time.TimeOnly)+": x, until "+stamp(until), got[0].String())
		assert.Equal(t, "paused by bob since "+stamp(now.Add(-48*time.Hour))+": y", got[1].String())
	})
}

// The form may come from the configuration, where nobody thinks of it.
func TestTopDoesNotBlameTheTerminalForTheOutput(t *testing.T) {
	t.Parallel()
	got := world{terminal: true, vars: map[string]string{"SEDA_OUTPUT": "json"}}.call("top")
	require.Equal(t, ExitUsage, got.code)
	require.Contains(t, got.errors, "--output is json")
}

func TestEachCommandTellsOfARefusal(t *testing.T) {
	t.Parallel()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", api.TypeProblem)
		w.WriteHeader(http.StatusForbidden)
		_, _ = io.WriteString(w, `{"reason":"forbidden","detail":"not for you"}`) // the command misses it
	}))
	defer srv.Close()
	for _, args := range []string{"openapi", "whoami", "get bus", "history", "advice", "inflight parse", "dlq show 1 --content"} {
		got := world{}.call(append(strings.Fields(args), "--server", srv.URL)...)
		assert.Equal(t, result{ExitForbidden, "", "sedactl: not for you\n"}, got, args)
	}
}

func TestWatchTellsOfStatesAndOfWhatItHasMissed(t *testing.T) {
	t.Parallel()
	const events = "event: lost\ndata: {\"lost\":3}\n\nevent: state\ndata: {\"resource\":\"bus\",\"state\":\"paused\",\"by\":\"ann\"}\n\nevent: new\ndata: no JSON\n\n"
	server := answering(t, api.TypeEvents, events)
	got := world{}.call("watch", "--limit", "3", "--server", server)
	assert.Regexp(t, `^3 earlier changes are no longer remembered\n.*  bus is paused  by ann:\nnew no JSON\n$`, got.out)
	got = world{}.call("watch", "--limit", "3", "--server", server, "-o", "json")
	assert.Contains(t, got.out, `{"event":"new","data":"no JSON"}`)
}

// The event names the holder, also if the hold ran out or somebody else has lifted it.
func TestWatchDoesNotSayThatTheHolderHasResumed(t *testing.T) {
	t.Parallel()
	server := answering(t, api.TypeEvents, "event: state\ndata: {\"resource\":\"bus\",\"state\":\"resumed\",\"by\":\"ann\"}\n\n")
	got := world{}.call("watch", "--limit", "1", "--server", server)
	assert.Regexp(t, `  bus is resumed  the hold of ann has ended\n$`, got.out)
}

func TestTheAgentFailsWhereTheConcurrencyDoesNothing(t *testing.T) {
	t.Parallel()
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(policy, []byte("stages: {out: {wait: 1s, max: 8}}"), 0o600))
	for _, kind := range []string{"topic", "in_order", "pull"} {
		server := answering(t, api.TypeJSON, `{"stage":{"name":"out","`+kind+`":true},"settings":{"concurrency":{}}}`)
		got := world{}.call("agent", "-f", policy, "--server", server)
		assert.Equal(t, ExitFailure, got.code, kind)
		assert.Contains(t, got.errors, "take it out of the policy", kind)
	}
}

func TestADetachedSubscriberIsTold(t *testing.T) {
	t.Parallel()
	lines := troubleLines(&api.Stage{Name: "news", Detached: 1})
	require.Len(t, lines, 1)
	require.Contains(t, lines[0].String(), "news: 1 subscriber was detached")
}
