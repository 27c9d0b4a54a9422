package sim

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

// Each run has a process of its own. So it is the same whatever other tests run, and a panic or a hang ends only that run.

var (
	// isolatedDir is the directory for the data of the run. It is set only in the process of a run.
	isolatedDir = os.Getenv("ATTUNE_SIM_DIR")
	isolated    = isolatedDir != ""
	// replays reports that the process has the runtime of the command overlay, on which a run repeats exactly.
	replays = strings.HasSuffix(runtime.Version(), " replay")
)

// hangsAfter is the real time after which a run counts as hung. Most runs take a second. The clock of a bubble stands
// still while a goroutine waits for a mutex, so a run hangs if another one sleeps with that mutex held.
const hangsAfter = 5 * time.Minute

// isolate runs the test t in a new process, takes over its result, and returns its output.
func isolate(t *testing.T, environ ...string) string {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	ctx, cancel := context.WithTimeout(t.Context(), hangsAfter)
	defer cancel()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(ctx, program, "-test.v", "-test.run", pattern)
	dir := scratchDir(t)
	if runtime.GOOS == "linux" { // errors name files and go to peers, so the digest needs a path that does not vary
		cmd.Dir, dir = dir, "/proc/self/cwd"
	}
	cmd.Env = append(os.Environ(), "GODEBUG=replay=1", "GOTRACEBACK=all", "ATTUNE_SIM_DIR="+dir)
	cmd.Env = append(cmd.Env, environ...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // which prints all stacks
	cmd.WaitDelay = time.Minute
	raw, err := cmd.CombinedOutput()
	output := string(raw)
	if ctx.Err() != nil {
		err = fmt.Errorf("the run has not ended within %v; look for sync.Mutex.Lock in the stacks", hangsAfter)
	}
	switch {
	case err != nil:
		t.Errorf("%v\n%s\nto repeat it: %s", err, output, replayCommand(t))
	case strings.Contains(output, "--- SKIP: "+t.Name()+" "):
		t.Skip(output)
	case !strings.Contains(output, "--- PASS: "+t.Name()+" "):
		t.Errorf("the new process has no test of this name:\n%s", output)
	case environ == nil:
		t.Log(output)
	}
	return output
}

// seededName matches the names of the tests that run ATTUNE_SIM_SEEDS seeds.
var seededName = regexp.MustCompile(`^(TestSimSeeds\w*)/(\d+)$`)

// replayCommand returns the command that repeats a test with all logs.
func replayCommand(t *testing.T) string {
	name, seed := t.Name(), fmt.Sprint(setting(t, "ATTUNE_SIM_FIRST", 0))
	if parts := seededName.FindStringSubmatch(name); parts != nil {
		name, seed = parts[1], parts[2]
	}
	command := fmt.Sprintf("make replay RUN=%q SEED=%s", name, seed)
	if attunetest.RaceDetector {
		command += " RACE=1"
	}
	return command
}

var digestLine = regexp.MustCompile(`digest [0-9a-f]{16}`)

// requireRepeats runs a test twice, once with all logs as make replay does, and requires the same digest.
func requireRepeats(t *testing.T, test func(*testing.T)) {
	if isolated {
		test(t)
		return
	}
	t.Parallel()
	first := digestLine.FindString(isolate(t))
	if first == "" {
		t.Skip("runs repeat only on the runtime of make test")
	}
	if again := digestLine.FindString(isolate(t, "ATTUNE_SIM_LOG=1")); again != first {
		t.Errorf("one run has the %s, and the next the %s", first, again)
	}
}
