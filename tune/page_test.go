package tune_test

import (
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestThePageIsServedBelowAnyPrefix(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	below := http.StripPrefix("/ops", a)
	for _, p := range []string{"/ops/", "/ops/ui"} {
		w := do(below, "GET", p, "")
		require.Equal(t, http.StatusTemporaryRedirect, w.Code)
		require.Equal(t, "ui/", w.Header().Get("Location"), "relative to where the API is mounted")
	}
	w := do(below, "GET", "/ops/ui/", "", "Sec-Fetch-Site", "cross-site")
	require.Equal(t, 200, w.Code, "a link in a runbook leads here")
	require.Contains(t, w.Body.String(), "app.js")
	problemOf(t, do(a, "GET", "/v1/me", "", "Sec-Fetch-Site", "cross-site"), 403, api.Forbidden)
	for _, p := range []string{"/ui/none", "/ui/index.html", "/ui/vendor", "/ui/vendor/"} {
		problemOf(t, do(a, "GET", p, ""), 404, api.NotFound)
	}
}

// Routers other than http.ServeMux pass the bare prefix on as it is.
func TestTheBarePrefixLeadsToThePage(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	for asked, want := range map[string]string{"/ops/seda": "./seda/ui/", "/ops/a:b%3F": "./a:b%3F/ui/"} {
		prefix, err := url.PathUnescape(asked)
		require.NoError(t, err)
		w := do(http.StripPrefix(prefix, a), "GET", asked+"?from=a/b", "")
		require.Equal(t, http.StatusTemporaryRedirect, w.Code)
		require.Equal(t, want, w.Header().Get("Location"))
	}
}

func TestAPrefixThatWasStrippedWithItsSlashIsNamed(t *testing.T) {
	below := http.StripPrefix("/ops/", newAPI(t, newBus(t), tune.Options{}))
	for _, p := range []string{"/ops/", "/ops/ui/", "/ops/v1/me"} {
		w := do(below, "GET", p, "")
		problemOf(t, w, 404, api.NotFound)
		require.Contains(t, w.Body.String(), "without its last slash", p)
	}
}

func TestThePageLearnsWhetherItNeedsAToken(t *testing.T) {
	b := newBus(t)
	require.JSONEq(t, `{"locked":false}`, do(newAPI(t, b, tune.Options{}), "GET", "/ui/access.json", "").Body.String())
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte("a-token-of-enough-length"), 0o600))
	a := newAPI(t, b, tune.Options{Tokens: []tune.Token{{Name: "ann", Path: path, Role: tune.Read}}})
	require.JSONEq(t, `{"locked":true}`, do(a, "GET", "/ui/access.json", "").Body.String())
}

func TestThePageCanBeLeftOut(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{NoUI: true})
	for _, p := range []string{"/", "/ui/", "/ui/access.json"} {
		problemOf(t, do(a, "GET", p, ""), 404, api.NotFound)
	}
}
