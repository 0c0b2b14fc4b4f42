// Package ui holds the page that package tune serves: one page for those who run
// a bus, with no need of anything but the API beside it.
package ui

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"strconv"
	"strings"
)

//go:embed assets
var embedded embed.FS

// policy lets the page load its own files and talk to its own server, and
// nothing else. Nothing may show it in a frame.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

type asset struct {
	kind, tag string
	body      []byte
}

// Handler serves the page and its files. The page lies at "/", and calls the API
// one level above: mount the handler at "ui/" beside "v1/". All of it is public;
// what the page shows comes from the API, which asks for credentials.
func Handler() http.Handler {
	files := map[string]asset{}
	// A walk over embedded files finds each and reads it.
	_ = fs.WalkDir(embedded, "assets", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		body, err := embedded.ReadFile(name)
		sum := sha256.Sum256(body)
		files[strings.TrimPrefix(name, "assets")] = asset{kindOf(name), strconv.Quote(hex.EncodeToString(sum[:8])), body}
		return err
	})
	files["/"] = files["/index.html"]
	delete(files, "/index.html")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f, ok := files[r.URL.Path]
		switch {
		case !ok:
			http.NotFound(w, r)
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "GET only", http.StatusMethodNotAllowed)
		default:
			f.serve(w, r)
		}
	})
}

// Has says whether [Handler] has something at that path.
func Has(name string) bool {
	f, err := fs.Stat(embedded, "assets"+name)
	return name == "/" || (name != "/index.html" && err == nil && !f.IsDir())
}

// kindOf names the type: that of the system's table may be another one.
func kindOf(name string) string {
	switch path.Ext(name) {
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	}
	return mime.TypeByExtension(path.Ext(name))
}

func (f *asset) serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", f.kind)
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-cache") // a new release is seen at once; what is unchanged is not sent again
	h.Set("ETag", f.tag)
	if strings.TrimPrefix(r.Header.Get("If-None-Match"), "W/") == f.tag { // a proxy that compresses marks it as weak
		w.WriteHeader(http.StatusNotModified)
		return
	}
	h.Set("Content-Length", strconv.Itoa(len(f.body)))
	if r.Method == http.MethodGet {
		_, _ = w.Write(f.body) // the reader may be gone
	}
}
