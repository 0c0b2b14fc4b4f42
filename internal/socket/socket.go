// Package socket listens, also where a program that was killed has left its unix
// socket behind.
package socket

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
)

// Listen is net.Listen. It takes the place of a unix socket that nobody listens to.
func Listen(ctx context.Context, network, address string) (net.Listener, error) {
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, network, address)
	if network == "unix" && errors.Is(err, ErrInUse) && abandoned(ctx, address) && os.Remove(address) == nil {
		return lc.Listen(ctx, network, address)
	}
	if network == "unix" && errors.Is(err, syscall.EINVAL) && len(address) > shortPath {
		err = fmt.Errorf("%w: the path has %d bytes; take one of at most %d", err, len(address), shortPath)
	}
	return ln, err
}

// shortPath is the length of a path that fits into the address of a socket on all systems.
const shortPath = 103

// abandoned says whether a socket is there that nobody listens to: that of a program that
// was killed, which would else keep its successor from starting.
func abandoned(ctx context.Context, path string) bool {
	if f, err := os.Lstat(path); err != nil || f.Mode().Type() != os.ModeSocket {
		return false
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", path)
	if err == nil {
		_ = c.Close()
	}
	return errors.Is(err, errRefused)
}
