package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/cmd/sedactl/internal/demo"
	"github.com/sedabus/seda/tune/client"
)

// A real process that is at work gets a real Ctrl-C: it drains, and prints the summary.
func TestDemoDrainsAtARealInterrupt(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs signals")
	}
	// This program, see TestMain. Only the signal ends it, and its API tells when there is work.
	cmd := exec.CommandContext(t.Context(), "sedactl", "demo", "--json", "--for", "1h", "--serve", "127.0.0.1:0")
	var out bytes.Buffer
	cmd.Stdout = &out
	pipe, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	said := bufio.NewReader(pipe)
	server := ""
	for server == "" {
		line, err := said.ReadString('\n')
		require.NoError(t, err)
		_, server, _ = strings.Cut(strings.TrimSpace(line), "--server ")
	}
	c, err := client.New(client.Config{Server: server})
	require.NoError(t, err)
	defer c.Close()
	for accepted := uint64(0); accepted == 0; {
		b, err := c.Bus(t.Context())
		require.NoError(t, err)
		accepted = b.Bus.Accepted
	}

	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	rest, err := io.ReadAll(said)
	require.NoError(t, err)
	require.NoError(t, cmd.Wait(), "%s", rest)
	var s demo.Summary
	require.NoError(t, json.Unmarshal(out.Bytes(), &s))
	assert.Equal(t, demo.EndDrained, s.End)
	assert.True(t, s.Balanced())
	require.Len(t, s.Sides, 2)
	assert.Positive(t, s.Sides[1].Account.Accepted)
	for _, side := range s.Sides {
		assert.Zero(t, side.Account.Abandoned)
		assert.Zero(t, side.Account.Pending)
	}
}
