package tune_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// Who writes a sidecar in another language has no use for the names of Go's types.
func TestAWrongBodyIsExplainedInTheWordsOfJSON(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	signed := func(more string) string { return `{"actor":"a","reason":"r",` + more + `}` }
	const stage, redrive = "/v1/stages/parse", "/v1/letters/redrive"
	for _, c := range []struct{ method, path, body, want string }{
		{"PATCH", stage, write("a", `{"batch":2}`, `,"lease":30`), `lease must be a text in quotes (a duration with its unit, such as "1m30s"), not a number`},
		{"PATCH", stage, write("a", `{"batch":2}`, `,"dry_run":"yes"`), "dry_run must be true or false, not a text"},
		{"PATCH", stage, write("a", `[]`, ""), "settings must be an object, not an array"},
		{"PATCH", stage, write("a", `{"concurrency":1e400}`, ""), "must be an integer of at most 32 bits"},
		{"PATCH", stage, `{"actor":true}`, "actor must be a text in quotes, not true or false"},
		{"POST", stage + "/suspend", "", "it is empty; send an object with actor, reason and what you need of for, lease, on_expiry, holder"},
		{"PATCH", stage, `{"concurrency":4}`, `there is no field "concurrency"; send an object with actor, reason and what you need of settings, lease,`},
		{"PATCH", stage, `{"actor":"a"`, "it ends in the middle of its JSON"},
		{"PATCH", stage, `{"actor":"a`, "it ends in the middle of its JSON"},
		{"PATCH", stage, `{"actor":"a",reason:"r"}`, "it is not JSON at byte 14: invalid character 'r'"},
		{"PATCH", stage, `{"dryRun":true}`, `takes: there is no field "dryRun"`},
		{"PATCH", stage, `[]`, "it must be an object, not an array"},
		{"POST", redrive, "", "exact, limit, through, delay, per_second, max_redrives, as"},
		{"POST", redrive, signed(`"limit":1.5`), "limit must be an integer in its range, not 1.5"},
		{"POST", redrive, signed(`"through":-1`), "through must be an integer of 0 or more in its range, not -1"},
		{"POST", redrive, signed(`"per_second":1e400`), "per_second must be a number in its range, not 1e400"},
		{"POST", redrive, signed(`"per_second":{}`), "per_second must be a number, not an object"},
	} {
		p := problemOf(t, do(a, c.method, c.path, c.body), 400, api.Invalid)
		require.Contains(t, fmt.Sprintf("%#v", p.Faults)+p.Detail, c.want)
	}
	require.Empty(t, story(t, a))
}

func TestTheHintForAPurgeNamesNoFieldThatAPurgeRefuses(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	p := problemOf(t, do(a, "POST", "/v1/letters/purge", ""), 400, api.Invalid)
	require.Regexp(t, "what you need of id, stage, letter_reason, text, exact, limit, through$", p.Detail)
}
