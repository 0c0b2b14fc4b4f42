package ui_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune/ui"
)

func do(method, target string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(context.Background(), method, target, http.NoBody)
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	ui.Handler().ServeHTTP(w, r)
	return w
}

func TestThePageLoadsItsOwnFilesOnly(t *testing.T) {
	w := do("GET", "/")
	require.Equal(t, 200, w.Code)
	require.Equal(t, "text/html; charset=utf-8", w.Header().Get("Content-Type"))
	policy := w.Header().Get("Content-Security-Policy")
	require.Contains(t, policy, "default-src 'none'")
	require.NotContains(t, policy, "unsafe")
	page := w.Body.String()
	require.NotRegexp(t, `<style|style=|<script>|\son\w+=`, page)
	for _, m := range regexp.MustCompile(`(?:src|href)="([^"]+)"`).FindAllStringSubmatch(page, -1) {
		require.Equal(t, 200, do("GET", "/"+m[1]).Code, m[1])
	}
	require.NotContains(t, page, "//")
}

func TestEveryImportIsThere(t *testing.T) {
	files, err := filepath.Glob("assets/*.js")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	used := map[string]bool{"/app.js": true}
	for _, name := range files {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		for _, m := range regexp.MustCompile(`from '([^']+)'`).FindAllStringSubmatch(string(text), -1) {
			to := path.Join("/", m[1])
			used[to] = true
			require.Equal(t, 200, do("GET", to).Code, "%s imports %s", name, m[1])
		}
	}
	for _, name := range files {
		require.True(t, used[strings.TrimPrefix(filepath.ToSlash(name), "assets")], "%s is dead", name)
	}
}

func TestWhatIsUnchangedIsNotSentAgain(t *testing.T) {
	w := do("GET", "/app.js")
	require.Equal(t, "no-cache", w.Header().Get("Cache-Control"))
	tag := w.Header().Get("ETag")
	require.NotEmpty(t, tag)
	again := do("GET", "/app.js", "If-None-Match", tag)
	require.Equal(t, http.StatusNotModified, again.Code)
	require.Zero(t, again.Body.Len())
	require.Equal(t, http.StatusNotModified, do("GET", "/app.js", "If-None-Match", "W/"+tag).Code, "as a proxy that compresses hands it on")
	require.Equal(t, http.StatusOK, do("GET", "/app.js", "If-None-Match", `W/"other"`).Code)
	require.Zero(t, do("HEAD", "/app.js").Body.Len())
}

func TestOtherPathsAndMethodsAreRefused(t *testing.T) {
	for _, p := range []string{"/none", "/index.html", "/vendor", "/vendor/", "/../ui.go"} {
		require.Equal(t, 404, do("GET", p).Code, p)
		require.False(t, ui.Has(p), p)
	}
	require.Equal(t, 405, do("POST", "/").Code)
}
