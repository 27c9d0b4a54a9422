package attunetest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// built is the program under test: built once per test process, with the race detector if that
// has it.
var built struct {
	once      sync.Once
	dir, path string
	err       error
}

// Binary returns the path of attune: the environment variable ATTUNE_TEST_BINARY, or else a
// build of this tree, which [RemoveBinary] removes.
func Binary(t testing.TB) string {
	t.Helper()
	built.once.Do(func() { built.err = build() })
	if built.err != nil {
		t.Fatal(built.err)
	}
	return built.path
}

func build() (err error) {
	if built.path = os.Getenv("ATTUNE_TEST_BINARY"); built.path != "" {
		return nil
	}
	dir, err := root()
	if err != nil {
		return err
	}
	if built.dir, err = os.MkdirTemp("", "attune-binary-"); err != nil {
		return err
	}
	built.path = filepath.Join(built.dir, "attune")
	args := []string{"build", "-buildvcs=false", "-o", built.path}
	if raceDetector {
		args = append(args, "-race")
	}
	cmd := exec.Command("go", append(args, "./cmd/attune")...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	return nil
}

// root returns the directory of this tree.
func root() (string, error) {
	mod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(mod))), nil
}

// RemoveBinary removes the build of Binary. Call it at the end of TestMain.
func RemoveBinary() {
	if built.dir != "" {
		_ = os.RemoveAll(built.dir) // the system cleans its temporary directory
	}
}
