package tune_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
)

func TestUnusableTokenFileSaysWhy(t *testing.T) {
	b, dir := newBus(t), t.TempDir()
	short, missing := filepath.Join(dir, "short"), filepath.Join(dir, "missing")
	require.NoError(t, os.WriteFile(short, []byte("  s3cr3t\n"), 0o600))
	two := filepath.Join(dir, "two")
	require.NoError(t, os.WriteFile(two, []byte("the-old-s3cr3t-1234\nthe-new-s3cr3t-1234\n"), 0o600))
	_, notThere := os.ReadFile(missing)
	_, noFile := os.ReadFile(dir)
	for path, why := range map[string]string{short: "it has 6", two: "more than one line", missing: notThere.Error(), dir: noFile.Error()} {
		_, err := tune.New(b, tune.Options{Tokens: []tune.Token{{Name: "ops", Path: path, Role: tune.Read}}})
		require.ErrorIs(t, err, tune.ErrInvalid)
		assert.ErrorContains(t, err, why)
		assert.NotContains(t, err.Error(), "s3cr3t")
	}
}

// Clients name a server in other forms than Listen takes.
func TestServeSaysWhatAnAddressIs(t *testing.T) {
	b := newBus(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, address := range []string{"unix:/run/seda.sock", "/run/seda.sock", "http://localhost:7030", "7030", "localhost"} {
		err := tune.Serve(ctx, b, tune.Listen{Address: address}, tune.Options{}, nil)
		assert.ErrorIs(t, err, tune.ErrInvalid, address)
		assert.ErrorContains(t, err, "host:port", address)
	}
}

func TestServeWithoutContext(t *testing.T) {
	var none context.Context
	require.ErrorIs(t, tune.Serve(none, newBus(t), tune.Listen{Address: "127.0.0.1:0"}, tune.Options{}, nil), tune.ErrInvalid)
}

// A role above Write would have let its holder write.
func TestRolesOutOfRangeAreRefused(t *testing.T) {
	b := newBus(t)
	for told, o := range map[string]tune.Options{
		`Options.Certs["ops"] is 3`: {Certs: map[string]tune.Role{"ops": tune.Write + 1, "former": tune.None}},
		"Options.Users[1000] is 7":  {Users: map[uint32]tune.Role{1000: 7, 0: tune.Write}},
		"Options.Groups[50] is 255": {Groups: map[uint32]tune.Role{50: 255, 51: tune.Read}},
	} {
		_, err := tune.New(b, o)
		require.ErrorIs(t, err, tune.ErrInvalid, told)
		assert.ErrorContains(t, err, told+": must be None, Read or Write")
		assert.Equal(t, 1, strings.Count(err.Error(), "must be None"), err)
	}
}

// No client has such a name, so that the right would silently be nobody's.
func TestAUserWithPayloadsIsNamedByNumber(t *testing.T) {
	for _, name := range []string{"uid:alice", "uid:", "uid:01000", "uid:4294967296"} {
		_, err := tune.New(newBus(t), tune.Options{Users: map[uint32]tune.Role{1000: tune.Read}, Payloads: []string{"uid:1000", name}})
		require.ErrorIs(t, err, tune.ErrInvalid, name)
		assert.Equal(t, 1, strings.Count(err.Error(), "Payloads"), err)
	}
}
