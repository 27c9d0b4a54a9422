package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/test/attunetest"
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

var errHung = fmt.Errorf("the run has not ended within %v; look for sync.Mutex.Lock in the stacks", hangsAfter)

// processOf returns the process that runs the test t by itself. When ctx ends, it prints all stacks and exits.
func processOf(ctx context.Context, t *testing.T, environ ...string) *exec.Cmd {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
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
	// The runtime that replays does about the same by itself. Threads that wake each other only slow a bubble down.
	cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GOGC=400")
	cmd.Env = append(cmd.Env, environ...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
	cmd.WaitDelay = time.Minute
	return cmd
}

// runAlone runs processOf with its output in out. An error has the command that repeats the run.
func runAlone(ctx context.Context, t *testing.T, out io.Writer, environ ...string) error {
	cmd := processOf(ctx, t, environ...)
	cmd.Stdout, cmd.Stderr = out, out
	err := cmd.Run()
	if ctx.Err() != nil {
		err = errHung
	}
	if err != nil {
		return fmt.Errorf("%w\nto repeat it: %s", err, replayCommand(t))
	}
	return nil
}

// isolate runs the test t in a new process, takes over its result, and returns its output.
func isolate(t *testing.T, environ ...string) string {
	ctx, cancel := context.WithTimeout(t.Context(), hangsAfter)
	defer cancel()
	var out strings.Builder
	err := runAlone(ctx, t, &out, environ...)
	output := out.String()
	switch {
	case err != nil:
		t.Errorf("%s\n%v", output, err)
	case strings.Contains(output, "--- SKIP: "+t.Name()+" "):
		t.Skip(output)
	case !strings.Contains(output, "--- PASS: "+t.Name()+" "):
		t.Errorf("the new process has no test of this name:\n%s", output)
	case environ == nil:
		t.Log(output)
	}
	return output
}

// parallel has the tests for which inParallel was called.
var parallel sync.Map

// inParallel lets the runs of t overlap with those of its siblings, so that no core waits for the last run of each small
// group. Unlike t.Parallel, it may be called twice.
func inParallel(t *testing.T) {
	if _, already := parallel.LoadOrStore(t, true); !already && !isolated {
		t.Parallel()
	}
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

// requireRepeats runs a test twice, and requires the same digest. The second run has all logs, as in make replay, and
// collects garbage at other times.
func requireRepeats(t *testing.T, test func(*testing.T)) {
	if isolated {
		test(t)
		return
	}
	t.Parallel()
	first := digestLine.FindString(isolate(t))
	if first == "" && strings.Contains(os.Getenv("GOFLAGS"), "-overlay=") {
		t.Fatal("the run has no digest, although the tests have an overlay; make overlay says if it does not apply to this Go")
	}
	if first == "" {
		t.Skip("runs repeat only on the runtime of make scenarios")
	}
	if again := digestLine.FindString(isolate(t, "ATTUNE_SIM_LOG=1", "GODEBUG=replay=2")); again != first {
		t.Errorf("one run has the %s, and the next the %s", first, again)
	}
}

// trigger is an output that calls fire once it has a word.
type trigger struct {
	word string
	fire func()
	text string
}

func (w *trigger) Write(p []byte) (int, error) {
	w.text += string(p)
	if strings.Contains(w.text, w.word) {
		w.fire()
	}
	return len(p), nil
}

// The time of the run is over as soon as it hangs.
func TestSimHungRunEndsWithItsStacks(t *testing.T) {
	const word = "the clock stands still"
	hangs := func(stacks string) bool {
		return strings.Contains(stacks, "[sync.Mutex.Lock") && strings.Contains(stacks, "[sleep")
	}
	if isolated {
		defer time.AfterFunc(time.Hour, func() {}).Stop() // or the runtime would report the deadlock itself
		go func() {
			for stacks := make([]byte, 1<<20); !hangs(string(stacks[:runtime.Stack(stacks, true)])); {
				time.Sleep(time.Millisecond)
			}
			fmt.Println(word)
		}()
		synctest.Test(t, func(*testing.T) {
			var mu sync.Mutex
			mu.Lock()
			go mu.Lock()
			time.Sleep(time.Second)
			mu.Unlock()
		})
		return
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangsAfter)
	defer cancel()
	out := &trigger{word: word, fire: cancel}
	err := runAlone(ctx, t, out)
	if !errors.Is(err, errHung) || !strings.Contains(err.Error(), `make replay RUN="`+t.Name()) {
		t.Errorf("the run has ended with %v", err)
	}
	if !hangs(out.text) {
		t.Errorf("the stacks of the waiter and the holder are missing:\n%s", out.text)
	}
}
