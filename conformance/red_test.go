//go:build faults

package conformance_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestRowsTurnRed runs each case of the table in a process of its own whose bus
// has one fault on, without shards and with them, and wants it to fail and to say
// why. Running out of time, a deadlock and a crash are the wrong reason.
func TestRowsTurnRed(t *testing.T) {
	if name := os.Getenv("SEDA_FAULT"); name != "" {
		t.Skipf("the fault %s is on", name)
	}
	for _, r := range reds {
		name := r.row + "/" + r.name
		t.Run(name+"/"+string(r.fault), func(t *testing.T) {
			if !r.needsShards() {
				wantRed(t, r, "TestConformance/"+name)
			}
			if sparedByShards[name] == "" {
				wantRed(t, r, "TestConformanceSharded/8_shards_on_2/"+name)
			}
		})
	}
}

func wantRed(t *testing.T, r red, test string) {
	t.Helper()
	out, failed := runWithFault(t, r, test)
	switch {
	case !failed:
		t.Errorf("%s passes with the fault on:\n%s", test, out)
	case !strings.Contains(out, "--- FAIL: "+test):
		t.Errorf("%s was not run:\n%s", test, out)
	case strings.Contains(out, "panic: ") || strings.Contains(out, "fatal error: "):
		t.Errorf("%s ends by a crash, a deadlock or a time-out:\n%s", test, out)
	case !strings.Contains(out, r.says):
		t.Errorf("%s fails for another reason than %q:\n%s", test, r.says, out)
	}
}

func runWithFault(t *testing.T, r red, test string) (out string, failed bool) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self,
		"-test.run=^"+strings.ReplaceAll(test, "/", "$/^")+"$", "-test.timeout=1m")
	cmd.Env = append(os.Environ(), "SEDA_FAULT="+string(r.fault))
	b, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		t.Fatal(err)
	}
	return string(b), err != nil
}
