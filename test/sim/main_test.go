package sim

import (
	"os"
	"strconv"
	"testing"

	"github.com/attunekv/attune/internal/resource/diskspace"
)

// setting returns the number in an environment variable.
func setting(t *testing.T, name string, fallback uint64) uint64 {
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

// scratchDir returns a directory for data, in memory if there is room: a sync takes no simulated time,
// but it takes real time.
func scratchDir(t *testing.T) string {
	const memory = "/dev/shm"
	free := new(diskspace.Watch)
	free.Start(func(error) {}, diskspace.Reserved{Dir: memory, Reserve: 1 << 30})
	defer free.Close()
	if free.Err() != nil {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "attune-sim")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
