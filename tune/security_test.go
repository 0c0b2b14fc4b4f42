package tune_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestTokensAndSites(t *testing.T) {
	b := newBus(t)
	dir := t.TempDir()
	file := func(name, text string) string {
		p := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(p, []byte(text), 0o600))
		return p
	}
	a := newAPI(t, b, tune.Options{Tokens: []tune.Token{
		{Name: "viewer", Path: file("r", "reader-0123456789\n"), Role: tune.Read},
		{Name: "admin", Path: file("w", "writer-0123456789\n"), Role: tune.Write},
	}})
	body := write("ann", `{"batch":5}`, "")
	r, w := "Bearer reader-0123456789", "Bearer writer-0123456789"
	problemOf(t, do(a, "GET", "/v1/stages", ""), 401, api.Unauthorized)
	problemOf(t, do(a, "GET", "/v1/stages", "", "Authorization", "Bearer "), 401, api.Unauthorized)
	problemOf(t, do(a, "GET", "/v1/stages", "", "Authorization", r+"x"), 401, api.Unauthorized)
	require.Equal(t, 200, do(a, "GET", "/v1/stages", "", "Authorization", r).Code)
	p := problemOf(t, do(a, "PATCH", "/v1/stages/parse", body, "Authorization", r), 403, api.Forbidden)
	require.Equal(t, `this needs the role write, and "viewer" may only read`, p.Detail)
	require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", body, "Authorization", w).Code)
	require.Contains(t, do(a, "GET", "/v1/history", "", "Authorization", r).Body.String(), `"identity":"admin"`)
	problemOf(t, do(a, "PATCH", "/v1/stages/parse", body, "Authorization", w, "Origin", "https://evil.example"), 403, api.Forbidden)
	problemOf(t, do(a, "GET", "/v1/stages", "", "Authorization", r, "Host", "evil.example"), 403, api.Forbidden)
	problemOf(t, do(a, "GET", "/v1/stages", "", "Authorization", r, "Sec-Fetch-Site", "cross-site"), 403, api.Forbidden)
	problemOf(t, do(a, "PATCH", "/v1/stages/parse", body, "Authorization", w, "Content-Type", "text/plain"), 415, api.MediaType)
	require.Equal(t, 200, do(a, "GET", "/healthz", "").Code)
}

// Who uses the API's own page through a proxy that replaces the Host has to learn what is wrong.
func TestARefusedOriginIsNamedBesideTheHost(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{Hosts: []string{"ops.example"}})
	patch := func(host string) *httptest.ResponseRecorder {
		return do(a, "PATCH", "/v1/stages/parse", write("ann", `{"batch":5}`, ""), "Host", host, "Origin", "https://ops.example:8443")
	}
	for _, host := range []string{"127.0.0.1:7030", "ops.example"} {
		p := problemOf(t, patch(host), 403, api.Forbidden)
		require.Contains(t, p.Detail, `the Origin is "https://ops.example:8443", the Host "`+host+`"`)
		require.Contains(t, p.Detail, "proxy")
	}
	require.Equal(t, 200, patch("ops.example:8443").Code)
}

// nginx sends the name of its upstream block, which the user has never typed.
func TestARefusedHostIsNamedWithTheRemedy(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{Hosts: []string{"ops.example"}})
	p := problemOf(t, do(a, "GET", "/v1/stages", "", "Host", "backend"), 403, api.Forbidden)
	require.Contains(t, p.Detail, `"backend"`)
	require.Contains(t, p.Detail, "Options.Hosts")
	require.NotContains(t, p.Detail, "ops.example", "a page whose name was made to lead here can read this")
}

// A name may have been made to lead here; an address was not.
func TestHostsThatAreAnswered(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{Hosts: []string{"Ops.example"}})
	for host, ok := range map[string]bool{
		"localhost": true, "LOCALHOST:7030": true, "127.0.0.1:7030": true, "10.1.2.3:7030": true, "[2001:db8::1]:7030": true, "10.1.2.3": true,
		"ops.example": true, "OPS.example:7030": true, "evil.example": false, "127.0.0.1.evil.example": false, "localhost.evil.example": false,
	} {
		for _, path := range []string{"/v1/stages", "/healthz"} {
			require.Equal(t, ok, do(a, "GET", path, "", "Host", host).Code == 200, host)
		}
	}
	_, err := tune.New(newBus(t), tune.Options{Hosts: []string{"ops.example:7030"}})
	require.ErrorContains(t, err, `Options.Hosts is "ops.example:7030": must be a name without scheme and port`)
}

// A proxy or ssh -L leads a browser to a unix socket, and lends its user's role to every page.
func TestHostsAreCheckedOnAUnixSocket(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{Open: true, Hosts: []string{"ops.example"}})
	onSocket := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.UnixAddr{Net: "unix", Name: "seda.sock"})))
	})
	for host, code := range map[string]int{"localhost": 200, "127.0.0.1:7030": 200, "ops.example": 200, "evil.example:7030": 403} {
		require.Equal(t, code, do(onSocket, "GET", "/v1/letters", "", "Host", host).Code, host)
		require.Equal(t, code, do(onSocket, "PATCH", "/v1/stages/parse", write("ann", `{"batch":5}`, ""), "Host", host, "Origin", "http://"+host).Code, host)
	}
}

func TestARevokedTokenLetsNobodyIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := filepath.Join(t.TempDir(), "t")
		require.NoError(t, os.WriteFile(p, []byte("first-0123456789"), 0o600))
		a := newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "x", Path: p, Role: tune.Read}}})
		code := func(tok string) int { return do(a, "GET", "/v1/stages", "", "Authorization", "Bearer "+tok).Code }
		require.Equal(t, 200, code("first-0123456789"))
		require.NoError(t, os.WriteFile(p, []byte("other-0123456789"), 0o600))
		time.Sleep(time.Second)
		require.Equal(t, 401, code("first-0123456789"))
		require.Equal(t, 200, code("other-0123456789"))
		require.NoError(t, os.Remove(p))
		time.Sleep(time.Second)
		require.Equal(t, 401, code("other-0123456789"))
	})
}

// A sidecar reads the same file as the program, and has the new token at once.
func TestANewTokenIsGoodAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := filepath.Join(t.TempDir(), "t")
		require.NoError(t, os.WriteFile(p, []byte("first-0123456789"), 0o600))
		a := newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "x", Path: p, Role: tune.Read}}})
		code := func(tok string) int { return do(a, "GET", "/v1/stages", "", "Authorization", "Bearer "+tok).Code }
		require.NoError(t, os.WriteFile(p+".new", []byte("other-0123456789"), 0o600))
		require.NoError(t, os.Rename(p+".new", p))
		require.Equal(t, 200, code("other-0123456789"))
		require.Equal(t, 401, code("first-0123456789"))

		require.NoError(t, os.Truncate(p, 0)) // it is read while it is written
		time.Sleep(time.Second)
		require.Equal(t, 401, code("other-0123456789"))
		require.NoError(t, os.WriteFile(p, []byte("third-0123456789"), 0o600))
		require.Equal(t, 200, code("third-0123456789"))
	})
}

// With mutual TLS everybody who has a token has a certificate as well.
func TestOfSeveralCredentialsTheHighestRoleAndEachRightCount(t *testing.T) {
	o := tune.Options{
		Certs:    map[string]tune.Role{"viewer": tune.Read, "admin": tune.Write, "auditor": tune.Read, "former": tune.None},
		Payloads: []string{"support", "auditor", "former"},
	}
	for name, role := range map[string]tune.Role{"support": tune.Read, "ops": tune.Write} {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(path, []byte("0123456789abcdef-"+name), 0o600))
		o.Tokens = append(o.Tokens, tune.Token{Name: name, Path: path, Role: role})
	}
	b := newBus(t)
	a := newAPI(t, b, o)
	for with, want := range map[[2]string]api.Me{ // certificate and token
		{"viewer", "wrong"}:   {Name: "viewer", Role: "read"},
		{"viewer", "ops"}:     {Name: "ops", Role: "write"},
		{"former", "ops"}:     {Name: "ops", Role: "write"},
		{"viewer", "support"}: {Name: "viewer", Role: "read", Payloads: true},
		{"admin", "support"}:  {Name: "admin", Role: "write", Payloads: true},
		{"auditor", "ops"}:    {Name: "ops", Role: "write", Payloads: true},
	} {
		r := httptest.NewRequestWithContext(t.Context(), "GET", "https://localhost/v1/me", http.NoBody)
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: with[0]}}}}}
		r.Header.Set("Authorization", "Bearer 0123456789abcdef-"+with[1])
		w := httptest.NewRecorder()
		a.ServeHTTP(w, r)
		var me api.Me
		require.NoError(t, json.Unmarshal(w.Body.Bytes(), &me))
		want.Bus = b.Name()
		require.Equal(t, want, me, with)
	}
}

func TestHeadersThatLetARequestInOrNot(t *testing.T) {
	const token = "reader-0123456789"
	path := filepath.Join(t.TempDir(), "t")
	require.NoError(t, os.WriteFile(path, []byte(token), 0o600))
	a := newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "x", Path: path, Role: tune.Read}}})
	for header, want := range map[[2]string]int{
		{"Authorization", "bearer " + token}: 200, {"Authorization", "Basic " + token}: 401, {"Authorization", token}: 401,
		{"Sec-Fetch-Site", "same-origin"}: 200, {"Sec-Fetch-Site", "none"}: 200, {"Sec-Fetch-Site", "same-site"}: 403,
		{"Origin", "http://localhost"}: 200, {"Origin", "http://localhost:x"}: 403, {"Origin", "null"}: 403,
	} {
		w := do(a, "GET", "/v1/me", "", "Authorization", "Bearer "+token, header[0], header[1])
		require.Equal(t, want, w.Code, header)
		require.Equal(t, want == 401, w.Header().Get("WWW-Authenticate") == "Bearer", header)
	}
}
