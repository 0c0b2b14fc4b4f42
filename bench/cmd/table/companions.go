package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/report"
)

// hogJob is the name of the child that takes one processor.
const hogJob = "hog"

// hog computes until its input ends, so that it does not outlive a parent that is killed.
func hog(ctx context.Context, parent io.Reader) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with the process at the latest
		_, _ = io.Copy(io.Discard, parent)
		cancel()
	}()
	return load.Hog(ctx)
}

// companion is the program that measures the peers: their module is one of its
// own, so that this one needs no other library.
type companion struct{ dir, path string }

// buildPeers builds the program if a row asks for a peer.
func buildPeers(ctx context.Context, o *options, say func(string)) (companion, error) {
	if !slices.ContainsFunc(o.rows, func(r report.Row) bool { return isPeer(r.Cell) || isPeer(r.Base) }) {
		return companion{}, nil
	}
	dir, err := os.MkdirTemp("", "peers")
	if err != nil {
		return companion{}, err
	}
	c := companion{dir: dir, path: filepath.Join(dir, "peer")}
	say("building the peers")
	cmd := exec.CommandContext(ctx, "go", "build", "-C", o.peers, "-o", c.path, "./cmd/peer") //nolint:gosec // the user names the directory
	if text, err := cmd.CombinedOutput(); err != nil {
		c.remove()
		return companion{}, fmt.Errorf("build the peers in %q (see --peers): %w: %s", o.peers, err, text)
	}
	return c, nil
}

func (c companion) remove() {
	if c.dir != "" {
		_ = os.RemoveAll(c.dir) // a temporary directory
	}
}

// program is what measures the cell; empty is this program.
func (c companion) program(cell report.Cell) string {
	if isPeer(cell) {
		return c.path
	}
	return ""
}

func isPeer(c report.Cell) bool { return slices.Contains(report.Peers(), c.System) }
