package sim

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/diskspace"
)

// replays is set by make replay, whose runtime repeats a run exactly if nothing runs beside it.
var replays = os.Getenv("ATTUNE_SIM_REPLAY") != ""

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
	free := diskspace.New(func(error) {}, diskspace.Reserved{Dir: memory, Reserve: 1 << 30})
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

// stuckAfter is how long, in real time, the clock of a bubble may stand still.
const stuckAfter = 3 * time.Minute

// clockWatch ends the process if a bubble hangs. Its clock stands still while a goroutine waits for a
// mutex, so that happens if another one sleeps with the mutex held.
type clockWatch struct{ seconds atomic.Int64 }

// watchClock is called outside the bubble.
func watchClock(t *testing.T) *clockWatch {
	c := new(clockWatch)
	if replays { // a goroutine outside would disturb the order of those inside
		return c
	}
	go func() {
		for last := int64(-1); ; {
			select {
			case <-t.Context().Done():
				return
			case <-time.After(stuckAfter):
			}
			now := c.seconds.Load()
			if now == last {
				stacks := make([]byte, 64<<20)
				fmt.Printf("the clock of %s stands still; look for sync.Mutex.Lock\n%s\n", t.Name(), stacks[:runtime.Stack(stacks, true)])
				os.Exit(1)
			}
			last = now
		}
	}()
	return c
}

// run is called inside the bubble.
func (c *clockWatch) run(ctx context.Context) {
	for ctx.Err() == nil {
		c.seconds.Add(1)
		time.Sleep(time.Second)
	}
}
