//go:build linux

package kubernetes_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// needPrograms skips the test without them; where CI is set it fails, so that nothing is skipped unseen.
func needPrograms(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil && os.Getenv("CI") != "" {
			t.Fatal(err)
		} else if err != nil {
			t.Skipf("%v; .ci/run cluster installs it", err)
		}
	}
}

// process is a program that does not outlive the test's.
type process struct {
	cmd  *exec.Cmd
	log  string
	wait func() error
}

// command leaves out what is meant for another cluster: etcd refuses ETCD_DATA_DIR beside its flag,
// and a kubectl that finds itself in a pod takes the namespace of that.
func command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), regexp.MustCompile(`^(ETCD|KUBERNETES)_`).MatchString)
	cmd.Env = append(cmd.Env, "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH) // etcd 3.4 wants it on arm64
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func launch(log, program string, args ...string) (*process, error) {
	out, err := os.Create(log)
	if err != nil {
		return nil, err
	}
	defer out.Close() //nolint:errcheck // nothing is written here
	cmd := command(program, args...)
	cmd.Stdout, cmd.Stderr = out, out
	return &process{cmd, log, sync.OnceValue(cmd.Wait)}, cmd.Start()
}

// start runs a program until the test ends, and shows the end of its log if that has failed.
func start(t *testing.T, program string, args ...string) *process {
	t.Helper()
	p, err := launch(filepath.Join(t.TempDir(), "log"), program, args...)
	require.NoError(t, err)
	t.Cleanup(func() {
		p.kill()
		if said := p.said(); t.Failed() {
			t.Logf("%s said at last:\n%s", program, said[max(0, len(said)-2000):])
		}
	})
	return p
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.wait()
}

func (p *process) said() string {
	text, _ := os.ReadFile(p.log) // what cannot be read says nothing
	return string(text)
}

// freePort returns a port for a program that cannot choose its own. It lies below those that
// the system deals out, so that no connection takes it before the program has started.
func freePort(t *testing.T) string {
	t.Helper()
	for ; lastPort < 32768; lastPort++ {
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", lastPort+1)); err == nil {
			require.NoError(t, l.Close())
			lastPort++
			return strconv.Itoa(lastPort)
		}
	}
	t.Fatal("no port is free")
	return ""
}

var lastPort = 10_000 + os.Getpid()%1000*20 // two runs at once keep apart

// until asks until there is no error. The bound is for what never comes, not for what is slow.
func until(t *testing.T, ask func() error) {
	t.Helper()
	tick, never := time.Tick(250*time.Millisecond), time.After(downWindow()+2*time.Minute)
	for err := ask(); err != nil; err = ask() {
		select {
		case <-tick:
		case <-never:
			t.Fatal(err)
		}
	}
}

// unless returns an error with that text unless ok.
func unless(ok bool, format string, v ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, v...)
}
