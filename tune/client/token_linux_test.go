package client_test

import (
	"context"
	"net/http/httptest"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

const pipedToken = "correct-horse-battery"

func namedPipe(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(path, 0o600))
	return path
}

// Not in a bubble, whose time would stand still while the pipe is opened.
func TestTheWaitForATokenFromAPipeEndsWithTheTimeout(t *testing.T) {
	pipe := namedPipe(t)
	c, err := client.New(client.Config{TokenFile: pipe, Timeout: time.Millisecond, Attempts: 1})
	require.NoError(t, err)
	_, err = c.Write(t.Context(), "bus", 0, person(`{"max_handlers":4}`))
	require.ErrorIs(t, err, client.ErrInvalid)
	require.NotErrorIs(t, err, client.ErrUnreachable, "nothing was sent")
	require.ErrorContains(t, err, pipe)
	require.NoError(t, os.WriteFile(pipe, []byte(pipedToken), 0o600), "which ends its reader")
}

func TestATokenThatComesLateServesTheNextRequest(t *testing.T) {
	known, pipe := filepath.Join(t.TempDir(), "known"), namedPipe(t)
	require.NoError(t, os.WriteFile(known, []byte(pipedToken), 0o600))
	server := httptest.NewServer(newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "ann", Path: known, Role: tune.Read}}}))
	defer server.Close()
	c, err := client.New(client.Config{Server: server.URL, TokenFile: pipe})
	require.NoError(t, err)
	defer c.Close()

	over, cancel := context.WithCancel(t.Context())
	cancel()
	for range 2 {
		_, err = c.Stages(over)
		require.ErrorIs(t, err, context.Canceled)
	}
	require.NoError(t, os.WriteFile(pipe, []byte(pipedToken), 0o600))
	_, err = c.Stages(t.Context())
	require.NoError(t, err)
}
