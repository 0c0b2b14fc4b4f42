//go:build unix

package cli

import (
	"os"
	"os/signal"
	"syscall"
)

func continued() (again <-chan os.Signal, stop func()) {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGCONT)
	return c, func() { signal.Stop(c) }
}
