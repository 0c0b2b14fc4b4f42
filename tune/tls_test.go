package tune_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// authority returns a pool with a new authority, and how it issues certificates.
func authority(t *testing.T) (pool *x509.CertPool, issue func(name string) tls.Certificate) {
	t.Helper()
	var root *x509.Certificate
	var rootKey *ecdsa.PrivateKey
	issue = func(name string) tls.Certificate {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		require.NoError(t, err)
		c := &x509.Certificate{
			SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name},
			NotBefore: time.Unix(0, 0), NotAfter: time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC),
			IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		}
		parent, by := root, rootKey
		if root == nil {
			c.IsCA, c.BasicConstraintsValid, c.KeyUsage = true, true, x509.KeyUsageCertSign
			parent, by = c, key
		}
		der, err := x509.CreateCertificate(rand.Reader, c, parent, key.Public(), by)
		require.NoError(t, err)
		if root == nil {
			root, err = x509.ParseCertificate(der)
			require.NoError(t, err)
			rootKey = key
		}
		return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	}
	issue("authority")
	pool = x509.NewCertPool()
	pool.AddCert(root)
	return pool, issue
}

func TestCertificatesHaveRoles(t *testing.T) {
	ours, issue := authority(t)
	_, forge := authority(t)
	certs := map[string]tls.Certificate{
		"nobody": {}, "viewer": issue("viewer"), "admin": issue("admin"), "unknown": issue("unknown"), "forged": forge("admin"),
	}
	const cut = 0 // no answer: the handshake fails
	for _, c := range []struct {
		auth  tls.ClientAuthType
		codes map[string][2]int // of a reading and a write
	}{
		{tls.RequireAndVerifyClientCert, map[string][2]int{
			"nobody": {cut, cut}, "viewer": {200, 403}, "admin": {200, 200}, "unknown": {401, 401}, "forged": {cut, cut},
		}},
		{tls.VerifyClientCertIfGiven, map[string][2]int{"nobody": {401, 401}, "admin": {200, 200}, "forged": {cut, cut}}},
		{tls.RequestClientCert, map[string][2]int{"admin": {401, 401}, "forged": {401, 401}}}, // verifies none
	} {
		t.Run(c.auth.String(), func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			ready, done := make(chan string, 1), make(chan error, 1)
			listen := tune.Listen{Address: "127.0.0.1:0", TLS: &tls.Config{
				MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{issue("server")}, ClientCAs: ours, ClientAuth: c.auth,
			}}
			o := tune.Options{Certs: map[string]tune.Role{"viewer": tune.Read, "admin": tune.Write}}
			if c.auth == tls.RequestClientCert {
				o.Tokens = aToken(t) // without one, Serve refuses to start
			}
			b := newBus(t)
			go func() { done <- tune.Serve(ctx, b, listen, o, func(a net.Addr) { ready <- a.String() }) }()
			var address string
			select {
			case address = <-ready:
			case err := <-done:
				require.FailNow(t, "Serve ended before it listened", err)
			}
			for name, codes := range c.codes {
				cert := certs[name]
				web := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{
					MinVersion: tls.VersionTLS13, RootCAs: ours, // sends the certificate whether the server wants it or not
					GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
				}}}
				for i, method := range []string{"GET", "PATCH"} {
					body := strings.NewReader([]string{"", write("ann", `{"batch":5}`, "")}[i])
					q, err := http.NewRequestWithContext(ctx, method, "https://"+address+"/v1/stages/parse", body)
					require.NoError(t, err)
					q.Header.Set("Content-Type", api.TypeJSON)
					res, err := web.Do(q)
					if codes[i] == cut {
						require.Error(t, err, "%s %s", name, method)
						continue
					}
					require.NoError(t, err, "%s %s", name, method)
					require.NoError(t, res.Body.Close())
					require.Equal(t, codes[i], res.StatusCode, "%s %s", name, method)
				}
				web.CloseIdleConnections()
			}
			stop()
			require.NoError(t, <-done)
		})
	}
}

// The program may serve by the same configuration elsewhere, and no HTTP/2 there.
func TestServeLeavesTheConfigurationOfTLSAlone(t *testing.T) {
	_, issue := authority(t)
	secure := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{issue("server")}}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	require.NoError(t, tune.Serve(ctx, newBus(t), tune.Listen{Address: "127.0.0.1:0", TLS: secure}, tune.Options{}, func(net.Addr) { stop() }))
	require.Empty(t, secure.NextProtos)
}

func TestServeWithoutACertificateDoesNotGoOnListening(t *testing.T) {
	listen := tune.Listen{Network: "unix", Address: filepath.Join(t.TempDir(), "s"), TLS: &tls.Config{MinVersion: tls.VersionTLS13}}
	err := tune.Serve(t.Context(), newBus(t), listen, tune.Options{}, nil)
	require.NoFileExists(t, listen.Address)
	require.ErrorIs(t, err, tune.ErrInvalid)
	require.ErrorContains(t, err, "Listen.TLS")
}

// freezing is the connection of a process that can be stopped: it then reads nothing until ctx ends.
type freezing struct {
	net.Conn
	frozen *atomic.Bool
	ended  <-chan struct{}
}

func (c freezing) Read(b []byte) (int, error) {
	if c.frozen.Load() {
		<-c.ended
	}
	return c.Conn.Read(b)
}

// The deadline of a stream of HTTP/2 sends a reset, which waits behind what is not read.
func TestAStoppedReaderOfHTTP2IsCut(t *testing.T) {
	ours, issue := authority(t)
	secure := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{issue("server")}}
	synctest.Test(t, func(t *testing.T) {
		a, ln := newAPI(t, newBus(t), tune.Options{}), pipes.Listen()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		done := make(chan error, 1)
		go func() { done <- a.ServeTLSOn(ctx, ln, secure) }()
		var frozen atomic.Bool
		web := &http.Transport{
			ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: ours},
			DialContext: func(dial context.Context, _, _ string) (net.Conn, error) {
				c, err := ln.Dial(dial)
				return freezing{c, &frozen, ctx.Done()}, err
			},
		}
		q, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://127.0.0.1/v1/events", http.NoBody)
		require.NoError(t, err)
		res, err := web.RoundTrip(q)
		require.NoError(t, err)
		require.Equal(t, 2, res.ProtoMajor)
		time.Sleep(time.Minute)
		require.True(t, a.Gathers(), "a connection that is read stays")
		frozen.Store(true)
		time.Sleep(30 * time.Second)
		require.False(t, a.Gathers(), "the reader still has one of the places")
		stop()
		_ = res.Body.Close()
		require.NoError(t, <-done)
	})
}

func aToken(t *testing.T) []tune.Token {
	t.Helper()
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte(strings.Repeat("x", 16)), 0o600))
	return []tune.Token{{Name: "ops", Path: path, Role: tune.Read}}
}

// It would start, and tell the holders of certificates that they need one.
func TestServeRefusesCertsAloneIfNoneIsVerified(t *testing.T) {
	ours, issue := authority(t)
	own := []tls.Certificate{issue("server")}
	later := func(*tls.ClientHelloInfo) (*tls.Config, error) { return &tls.Config{Certificates: own}, nil }
	with := func(auth tls.ClientAuthType) *tls.Config {
		return &tls.Config{Certificates: own, ClientCAs: ours, ClientAuth: auth}
	}
	for name, c := range map[string]struct {
		secure *tls.Config
		tokens []tune.Token
		want   error
	}{
		"no TLS":            {nil, nil, tune.ErrInvalid},
		"no ClientAuth":     {with(tls.NoClientCert), nil, tune.ErrInvalid},
		"only requested":    {with(tls.RequestClientCert), nil, tune.ErrInvalid},
		"only required":     {with(tls.RequireAnyClientCert), nil, tune.ErrInvalid},
		"verified if given": {with(tls.VerifyClientCertIfGiven), nil, nil},
		"decided later":     {&tls.Config{GetConfigForClient: later}, nil, nil},
		"a token may serve": {nil, aToken(t), nil},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			o := tune.Options{Certs: map[string]tune.Role{"admin": tune.Write}, Tokens: c.tokens}
			l := tune.Listen{Address: "127.0.0.1:0", TLS: c.secure}
			require.ErrorIs(t, tune.Serve(ctx, newBus(t), l, o, func(net.Addr) { stop() }), c.want)
		})
	}
}
