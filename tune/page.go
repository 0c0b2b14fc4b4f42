package tune

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/ui"
)

// access tells the page whether it has to ask for a token.
type access struct {
	Locked bool `json:"locked"`
}

// servePage answers what belongs to the page and reports whether it did. Its files
// are the same for everybody, so they need no credentials, and a link from
// elsewhere may lead there; what the page then asks for is checked.
func (a *API) servePage(w http.ResponseWriter, r *http.Request) bool {
	if a.opt.NoUI || r.URL == nil || r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	switch p := r.URL.Path; {
	case p == "/", p == "/ui":
		// Relative, since the API may be mounted below a prefix that it does not know.
		w.Header().Set("Location", "ui/")
		w.WriteHeader(http.StatusTemporaryRedirect)
	case barePrefix(r): // the browser resolves against what is above it
		w.Header().Set("Location", "./"+lastSegment(r)+"/ui/")
		w.WriteHeader(http.StatusTemporaryRedirect)
	case p == "/ui/access.json":
		_, refused := a.who(r, Read)
		send(w, &call{Request: r, header: w.Header()}, func(*call) (any, *api.Problem) {
			return access{Locked: refused != nil}, nil
		})
	case ui.Has(strings.TrimPrefix(p, "/ui")) && strings.HasPrefix(p, "/ui/"):
		a.page.ServeHTTP(w, r)
	default:
		return false
	}
	return true
}

// barePrefix says that the client has asked for the prefix that the API is mounted below, without a slash after it.
func barePrefix(r *http.Request) bool { return r.URL.Path == "" && lastSegment(r) != "" }

// lastSegment returns that of the path that the client has asked for, escaped.
func lastSegment(r *http.Request) string {
	u, err := url.ParseRequestURI(r.RequestURI)
	if err != nil {
		return ""
	}
	p := u.EscapedPath()
	return p[strings.LastIndex(p, "/")+1:]
}
