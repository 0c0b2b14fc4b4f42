package tune_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
)

// Not parallel: the limit is one of the whole process.
func TestTokensOfAProgramThatCanOpenNoFile(t *testing.T) {
	var limit syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	const token = "first-0123456789"
	for name, c := range map[string]struct {
		change func(path string) error
		want   int
	}{
		"kept":    {func(string) error { return nil }, 200},
		"removed": {os.Remove, 401},
		"emptied": {func(p string) error { return os.Truncate(p, 0) }, 401},
		"written": {func(p string) error { return os.Chtimes(p, time.Time{}, time.Unix(1, 0)) }, 401},
		"grown, at its old time": {func(p string) error {
			was, err := os.Stat(p)
			if err != nil {
				return err
			}
			return errors.Join(os.Truncate(p, 99), os.Chtimes(p, time.Time{}, was.ModTime()))
		}, 401},
		"locked":   {func(p string) error { return os.Chmod(p, 0) }, 401},
		"replaced": {func(p string) error { return os.Rename(p+".new", p) }, 401},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := filepath.Join(t.TempDir(), "t")
			require.NoError(t, os.WriteFile(p, []byte(token), 0o600))
			require.NoError(t, os.WriteFile(p+".new", []byte("other-0123456789"), 0o600))
			a := newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "x", Path: p, Role: tune.Read}}})
			require.NoError(t, c.change(p))
			require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
			defer func() { require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)) }()
			for range 2 {
				time.Sleep(time.Second)
				require.Equal(t, c.want, do(a, "GET", "/v1/stages", "", "Authorization", "Bearer "+token).Code, name)
			}
		})
	}
}

// To open one waits for a writer, and every request with any token would wait behind that.
func TestAPipeIsNoTokenFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const token = "first-0123456789"
		p := filepath.Join(t.TempDir(), "t")
		require.NoError(t, os.WriteFile(p, []byte(token), 0o600))
		b, o := newBus(t), tune.Options{Tokens: []tune.Token{{Name: "x", Path: p, Role: tune.Read}}}
		a := newAPI(t, b, o)
		require.NoError(t, errors.Join(os.Remove(p), syscall.Mkfifo(p, 0o600)))
		time.Sleep(time.Second)
		require.Equal(t, 401, do(a, "GET", "/v1/stages", "", "Authorization", "Bearer "+token).Code)

		_, err := tune.New(b, o)
		require.ErrorIs(t, err, tune.ErrInvalid)
		require.ErrorContains(t, err, "pipe")
	})
}
