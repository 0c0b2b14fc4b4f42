package tune_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestARefusedValueIsNamedAsItWasSent(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	for _, path := range []string{"/v1/bus", "/v1/stages/parse", "/v1/stages/parse/credit", "/v1/stages/parse/shedder"} {
		var r api.Resource
		require.NoError(t, json.Unmarshal(do(a, "GET", path, "").Body.Bytes(), &r))
		require.NotEmpty(t, r.Settings, path)
		for name, s := range r.Settings {
			bad := "-7"
			if s.Value[0] == '"' {
				bad = `"-7s"`
			}
			p := problemOf(t, do(a, "PATCH", path, write("a", `{"`+name+`":`+bad+`}`, "")), 422, api.Invalid)
			require.Len(t, p.Faults, 1, "%s %s: %s", path, name, p.Detail)
			require.Equal(t, "settings."+name, p.Faults[0].Field)
			require.Equal(t, strings.Trim(bad, `"`), p.Faults[0].Value)
			require.NotEmpty(t, p.Faults[0].Bound, name)
			require.Regexp(t, "^"+name+"[^A-Z]*$", p.Detail)
		}
	}
}

func TestAllRefusedValuesAreNamedAndSoAreThoseTheyDependOn(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	body := write("a", `{"max_waiters":-1,"retry_base":"2s","retry_cap":"1s"}`, "")
	p := problemOf(t, do(a, "PATCH", "/v1/stages/parse", body), 422, api.Invalid)
	require.Len(t, p.Faults, 3)
	require.Equal(t, "settings.max_waiters", p.Faults[0].Field)
	require.Equal(t, []api.Fault{
		{Field: "settings.retry_base", Value: "2s", Bound: "needs retry_kind constant or exponential"},
		{Field: "settings.retry_cap", Value: "1s", Bound: "must be at least retry_base (2s)"},
	}, p.Faults[1:])
}

func TestARefusedRedriveIsNamedAsItWasSent(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	for name, bad := range map[string]string{"per_second": "-1", "max_redrives": "-1", "delay": `"2000000h"`} {
		body := `{"actor":"a","reason":"r","` + name + `":` + bad + `}`
		p := problemOf(t, do(a, "POST", "/v1/letters/redrive", body), 422, api.Invalid)
		require.Len(t, p.Faults, 1, p.Detail)
		require.Equal(t, name, p.Faults[0].Field)
		require.Regexp(t, "^"+name+"[^A-Z]*$", p.Detail)
	}
}
