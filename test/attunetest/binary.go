package attunetest

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// program is a build of attune, made at most once per test process.
type program struct {
	once sync.Once
	dir  string
	err  error
}

var current program

// path returns the path of the program. The first call has create write it to a new directory.
func (p *program) path(t testing.TB, create func(dir string) error) string {
	t.Helper()
	p.once.Do(func() {
		p.dir, p.err = os.MkdirTemp("", "attune-binary-")
		if p.err == nil {
			p.err = create(p.dir)
		}
	})
	if p.err != nil {
		t.Fatal(p.err)
	}
	return filepath.Join(p.dir, "attune")
}

// Binary returns the path of attune: the environment variable ATTUNE_TEST_BINARY, or else a
// build of this tree, with the race detector if the test has it.
func Binary(t testing.TB) string {
	t.Helper()
	if path := os.Getenv("ATTUNE_TEST_BINARY"); path != "" {
		return path
	}
	return current.path(t, func(dir string) error {
		tree, err := root()
		if err != nil {
			return err
		}
		return build(tree, dir, "dev", RaceDetector)
	})
}

// RaceOverlay returns the file for the flag -overlay with which make race has compiled this test. In other runs it
// returns "".
func RaceOverlay() string { return os.Getenv("ATTUNE_TEST_RACE_OVERLAY") }

// build compiles attune of tree into dir. To find compiled libraries in the cache, it uses the
// flags of make build, or with the race detector those of the test (GOFLAGS and [RaceOverlay]).
func build(tree, dir, version string, race bool) error {
	cmd := exec.Command("go", "build", "-C", tree, "-buildvcs=false", "-ldflags=-w -X main.version="+version, "-o", filepath.Join(dir, "attune"))
	if race {
		cmd.Args = append(cmd.Args, "-race")
		if overlay := RaceOverlay(); overlay != "" { // an empty flag would cancel one in GOFLAGS
			cmd.Args = append(cmd.Args, "-overlay="+overlay)
		}
	} else {
		cmd.Args = append(cmd.Args, "-trimpath", "-gcflags=all=-dwarf=false")
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	}
	cmd.Args = append(cmd.Args, "./cmd/attune")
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

// RemoveBinary removes the builds of [Binary] and [Released]. Call it at the end of TestMain.
func RemoveBinary() {
	for _, p := range slices.AppendSeq([]*program{&current}, maps.Values(released)) {
		if p.dir != "" {
			_ = os.RemoveAll(p.dir) // the system cleans its temporary directory
		}
	}
}
