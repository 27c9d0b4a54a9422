// Command overlay writes a changed copy of a few files of the Go runtime, with which a seed of the
// simulation repeats exactly. It is for make replay, and nothing else depends on it.
//
//	go run ./internal/tests/sim/overlay DIR
//	go test -overlay DIR/overlay.json ./internal/tests/sim
//
// The copies are made from the installed Go. The command fails if a change does not apply to it.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// change replaces a text that occurs once in a file of package runtime.
type change struct{ file, old, new string }

func after(file, old, added string) change { return change{file, old, old + added} }

// generator is SplitMix64. Its state is 0 until a bubble begins.
const generator = `
var simState uint64

//go:nosplit
func simNext() uint64 {
	simState += 0x9e3779b97f4a7c15
	z := (simState ^ simState>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

`

var changes = []change{
	// One generator decides all that is random in a bubble: package rand, maps, select, and the order of timers.
	{"synctest.go", "//go:linkname synctestRun ", generator + "//go:linkname synctestRun "},
	after("synctest.go", "func synctestRun(f func()) {\n", "\tsimState = 1\n"),
	{"rand.go", "\tglobalRand.state.Init(*seed)\n", "\tclear(seed[:])\n\tglobalRand.state.Init(*seed)\n"},
	after("rand.go", "func rand() uint64 {\n", "\tif getg().bubble != nil {\n\t\treturn simNext()\n\t}\n"),
	{"select.go", "cheaprandn(uint32(norder + 1))", "randn(uint32(norder + 1))"},
	{"time.go", "t.rand = cheaprand()", "t.rand = uint32(simNext())"},

	// The order of a map does not depend on addresses, such as that of the children of a context.
	{"alg.go", "		return trimHash(c1 * typehash(t, unsafe.Pointer(&a.data), h^c0))\n	} else {\n		return trimHash(c1 * typehash(t, a.data, h^c0))\n	}\n}\n\n// nilinterhash",
		"		return trimHash(h)\n	} else {\n		return trimHash(c1 * typehash(t, a.data, h^c0))\n	}\n}\n\n// nilinterhash"},

	// The scheduler does not depend on real time, nor on what has run before the bubble.
	{"proc.go", "if pp.schedtick%61 == 0 &&", "if simState == 0 && pp.schedtick%61 == 0 &&"},
	after("proc.go", "func retake(now int64) uint32 {\n", "\tif simState != 0 {\n\t\treturn 0\n\t}\n"),
	after("sema.go", "func internal_sync_nanotime() int64 {\n", "\tif b := getg().bubble; b != nil {\n\t\treturn b.now\n\t}\n"),
}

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
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("go env GOROOT: %w", err)
	}
	dir, err = filepath.Abs(dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	copies := make(map[string]string) // by the path of the original
	for _, c := range changes {
		original := filepath.Join(strings.TrimSpace(string(root)), "src", "runtime", c.file)
		source := original
		if earlier, ok := copies[original]; ok {
			source = earlier
		}
		// Not .go, or the go command would take the directory for a package.
		copies[original] = filepath.Join(dir, c.file+".txt")
		if err := c.apply(source, copies[original]); err != nil {
			return err
		}
	}
	list, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), list, 0o644)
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
