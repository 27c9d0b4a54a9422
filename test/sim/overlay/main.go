// Command overlay writes a changed copy of a few files of the Go runtime, with which a run of the simulation repeats
// exactly, and can pause a controller. These changes act only in a process that starts with GODEBUG=replay=1, or 2 to collect
// garbage more often. Further changes, which always act, select the fastest build of the race detector.
//
//	go run ./test/sim/overlay DIR
//	go test -overlay DIR/overlay.json ./test/sim
//
// The copies are made from the installed Go. If the changes do not apply to it, the command warns, and the overlay is empty.
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: overlay DIR")
		os.Exit(2)
	}
	if err := write(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "overlay:", err)
		os.Exit(1)
	}
}

func write(dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	copies, err := changeRuntime(dir)
	if err != nil {
		fmt.Fprintln(os.Stderr, "overlay: simulations will not repeat exactly:", err)
	}
	list, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), list, 0o644)
}

// changeRuntime writes the changed files into dir, and returns their paths by those of the originals.
func changeRuntime(dir string) (map[string]string, error) {
	out, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	root, modules, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	if strings.HasPrefix(root, modules) {
		return nil, errors.New("the go command allows no overlay for a toolchain that it has downloaded; install that Go")
	}
	runtimeDir := filepath.Join(root, "src", "runtime")
	copies := make(map[string]string)
	for _, c := range slices.Concat(changes, vectorChanges(runtimeDir)) {
		original := filepath.Join(runtimeDir, c.file)
		source := cmp.Or(copies[original], original)
		// Not .go, or the go command would take the directory for a package.
		copies[original] = filepath.Join(dir, strings.ReplaceAll(c.file, "/", "_")+".txt")
		if err := c.apply(source, copies[original]); err != nil {
			return nil, err
		}
	}
	return copies, nil
}

func (c change) apply(source, target string) error {
	text, err := os.ReadFile(source)
	if err != nil {
		return err
	}
	if n := strings.Count(string(text), c.old); n != 1 {
		return fmt.Errorf("runtime/%s of this Go has %q %d times, not once: adapt the change", c.file, c.old, n)
	}
	return os.WriteFile(target, []byte(strings.Replace(string(text), c.old, c.new, 1)), 0o644)
}
