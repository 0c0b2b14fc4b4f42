package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
)

const maxToken = 4096

// errSilentPipe is worth another attempt: who writes the token may be asking a person for a password.
var errSilentPipe = errors.New("no token has come in time")

// pipedToken is the reading of a file that cannot be read again. Its other fields are set before done is closed.
type pipedToken struct {
	done  chan struct{}
	token string
	err   error
}

// token reads the file anew: tokens are replaced in place.
func (c *Client) token(ctx context.Context) (string, error) {
	if c.cfg.TokenFile == "" {
		return "", nil
	}
	p := c.pipe()
	if p == nil {
		return readToken(c.cfg.TokenFile)
	}
	select {
	case <-p.done:
		return p.token, p.err
	case <-ctx.Done():
	}
	if cause := context.Cause(ctx); !errors.Is(cause, ErrUnreachable) { // the caller's own
		return "", cause
	}
	return "", fmt.Errorf("%w: Config.TokenFile: %w from the pipe %s", ErrInvalid, errSilentPipe, c.cfg.TokenFile)
}

// pipe returns the reading that all requests share, or nil for a regular file. It
// outlasts the request that began it, since nothing interrupts the wait for a writer.
func (c *Client) pipe() *pipedToken {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.piped != nil {
		return c.mu.piped
	}
	if info, err := os.Stat(c.cfg.TokenFile); err != nil || info.Mode().IsRegular() {
		return nil
	}
	p := &pipedToken{done: make(chan struct{})}
	c.mu.piped = p
	go func() { // ends when the writer has closed the pipe
		defer close(p.done)
		if p.token, p.err = readToken(c.cfg.TokenFile); p.err != nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.mu.piped = nil // the next writer may do better
		}
	}()
	return p
}

func readToken(path string) (string, error) {
	f, err := os.Open(path) //nolint:gosec // the caller names the file
	if err != nil {
		return "", fmt.Errorf("%w: Config.TokenFile: %w", ErrInvalid, err)
	}
	defer f.Close() //nolint:errcheck // it was only read
	raw, err := io.ReadAll(io.LimitReader(f, maxToken))
	if err != nil {
		return "", fmt.Errorf("%w: Config.TokenFile: %w", ErrInvalid, err)
	}
	token := strings.TrimSpace(string(raw))
	if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", fmt.Errorf("%w: Config.TokenFile: %s must hold one token and nothing else", ErrInvalid, path)
	}
	return token, nil
}
