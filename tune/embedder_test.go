package tune_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
)

// A map that is written while a request reads it ends the process.
func TestOptionsMayBeUsedAgainAfterNew(t *testing.T) {
	o := tune.Options{
		Certs: map[string]tune.Role{"ann": tune.Write, "bob": tune.Read}, Payloads: []string{"ann"},
		Hosts: []string{"shop"}, Bounds: map[string]tune.Bound{"concurrency": {Max: 8}},
	}
	a, err := tune.New(newBus(t), o)
	require.NoError(t, err)
	defer a.Close()
	ask := func(host, name, path string) string {
		r, w := httptest.NewRequestWithContext(t.Context(), "GET", "https://"+host+path, nil), httptest.NewRecorder()
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: name}}}}}
		a.ServeHTTP(w, r)
		return w.Body.String()
	}
	bob := ask("shop", "bob", "/v1/me")
	o.Hosts[0], o.Payloads[0] = "other", "bob"
	clear(o.Bounds)
	assert.Equal(t, bob, ask("shop", "bob", "/v1/me"))
	assert.Equal(t, bob, ask("localhost", "bob", "/v1/me"))
	assert.Contains(t, ask("localhost", "bob", "/v1/stages/parse"), `"max":8`)
	clear(o.Certs) // no credentials would let everybody read
	assert.Contains(t, ask("localhost", "eve", "/v1/me"), `"unauthorized"`)
}

// The bus makes one change after the other, so that one of the program can come between the check of a write and the write.
func TestAWriteDoesNotUndoWhatTheProgramSetsBehindItsCheck(t *testing.T) {
	for _, value := range []string{"null", "7", ""} { // the last is the end of the lease
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			a := newAPI(t, b, tune.Options{})
			require.Equal(t, 200, patchBus(a, `{"letters_max_count":9}`, `,"lease":"10s","on_expiry":"revert"`).Code)
			first := programTunes(t, b, 9)
			if value != "" {
				begin(a, `{"letters_max_count":`+value+`}`, `,"lease":"10s","on_expiry":"revert"`)
			}
			time.Sleep(11 * time.Second)
			second := programTunes(t, b, 5)
			first()
			synctest.Wait()
			second()
			time.Sleep(11 * time.Second)
			require.Equal(t, 5, b.Config().DeadLetters.MaxCount, value)
		})
	}
}

// The program's hold ends by itself, although the lease that it has replaced would have waited for a resume.
func TestTheHistoryDoesNotKeepAPauseThatTheProgramHasReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"ann","reason":"night","lease":"30s","on_expiry":"keep"}`).Code)
		b.Pause(bus.Hold{By: "ann", For: 40 * time.Second})
		time.Sleep(time.Minute)
		require.Empty(t, b.Holds())
		require.Equal(t, "ann expired bus: the hold ran out, and stays: the program has replaced it", story(t, a)[1])
	})
}

func TestTheHistoryDoesNotEndAPauseThatStays(t *testing.T) {
	const replaced = "the program has replaced it"
	for _, c := range []struct {
		why  string
		keep func(*bus.Bus)
	}{
		{"the bus is closed", func(b *bus.Bus) { require.NoError(t, b.Close()) }},
		{replaced, func(b *bus.Bus) { b.Pause(bus.Hold{By: "ann"}) }},
		{replaced, func(b *bus.Bus) { b.Pause(bus.Hold{By: "ann", For: 30 * time.Second}) }},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			a := newAPI(t, b, tune.Options{})
			require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"ann","reason":"night","for":"30s"}`).Code)
			time.Sleep(20 * time.Second)
			c.keep(b)
			time.Sleep(20 * time.Second)
			require.Len(t, b.Holds(), 1)
			require.Equal(t, []string{"for 30s", ""}, details(t, a))
			require.Equal(t, "ann expired bus: the hold ran out, and stays: "+c.why, story(t, a)[1])
		})
	}
}
