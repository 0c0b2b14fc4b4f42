package fault_test

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/sedabus/seda/internal/fault"
)

func TestFaultsAreOffByThemselves(t *testing.T) {
	if fault.On(fault.ExecutorStays) {
		t.Error("a fault is on although nobody has named it")
	}
}

// TestShippedCodeHasNoTrace reads what the compiler makes of the packages that
// have faults: no call of this package and none of the names may be left.
func TestShippedCodeHasNoTrace(t *testing.T) {
	asm := compile(t, "../../bus", "../../credit")
	for _, function := range []string{"bus.(*Stage).Publish STEXT", "credit.(*Gate).Close STEXT"} {
		if !strings.Contains(asm, function) {
			t.Fatalf("the compiler's listing has no %q: the check would pass on nothing", function)
		}
	}
	for line := range strings.Lines(asm) {
		if isTrace(line) {
			t.Errorf("a trace of faults in shipped code: %s", strings.TrimSpace(line))
		}
	}
}

// TestFaultsLeaveATrace shows that the check above can fail, on the package that is quick to compile.
func TestFaultsLeaveATrace(t *testing.T) {
	if !isTrace(compile(t, "-tags", "faults", "../../credit")) {
		t.Error("no trace of faults with the tag faults")
	}
}

func isTrace(asm string) bool {
	return strings.Contains(asm, "internal/fault.") ||
		strings.Contains(asm, string(fault.ExecutorStays)) || strings.Contains(asm, string(fault.CreditKept))
}

// compile returns the compiler's listing for the flags and packages of a go build.
func compile(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"build", "-gcflags=-S -dwarf=false"}, args...)...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v: %s", err, out.Bytes()[:min(out.Len(), 2000)])
	}
	return out.String()
}
