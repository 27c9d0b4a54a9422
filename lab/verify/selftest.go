package verify

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/history/broken"
)

// SelfTestResult is the result of the self-test for a store.
type SelfTestResult struct {
	broken.Defect
	// OK: the expected checker detected the defect, or no checker reported a correct store.
	OK    bool
	Took  time.Duration
	Story string // what was found, or why nothing was found
}

// SelfTest runs the workloads on broken stores, until the defect is detected or the time for
// each is over, and on some correct ones. note is called with each result, on any goroutine but
// not concurrently.
func SelfTest(ctx context.Context, seed uint64, each time.Duration, note func(SelfTestResult)) (ok bool) {
	ok = true
	var mu sync.Mutex // guards ok, and calls of note
	var running sync.WaitGroup
	// The tests are mostly idle, so several run per processor.
	slots := make(chan struct{}, 6*runtime.GOMAXPROCS(0))
	for _, d := range slices.Concat(broken.Honest(), broken.Defects()) {
		slots <- struct{}{}
		running.Go(func() {
			c := try(ctx, d, seed, each)
			<-slots
			mu.Lock()
			defer mu.Unlock()
			ok = ok && c.OK
			note(c)
		})
	}
	running.Wait()
	return ok
}

// try tests one store.
func try(ctx context.Context, d broken.Defect, seed uint64, each time.Duration) SelfTestResult {
	began := time.Now()
	c := SelfTestResult{Defect: d}
	for ; ctx.Err() == nil; seed++ {
		c.OK, c.Story = attempt(ctx, d, seed)
		c.Took = time.Since(began)
		if c.OK || d.Name == "" || c.Took > each {
			break
		}
	}
	return c
}

// attempt runs on a store once, and returns whether the result is the expected one.
func attempt(ctx context.Context, d broken.Defect, seed uint64) (ok bool, story string) {
	s, err := broken.Serve(d, seed)
	if err != nil {
		return false, err.Error()
	}
	defer s.Close()
	o := Defaults()
	o.Targets, o.Level, o.Seed, o.StableMembers = s.Targets, d.Level, seed, true
	// The slack, and the time that a correct store has to settle, are for busy machines.
	o.Conns, o.Pause, o.Slack, o.Time = 12, 2*time.Millisecond, 700*time.Millisecond, time.Second
	o.Deadline = 200 * time.Millisecond
	o.Workloads = Workloads()
	if d.Name != "" {
		o.Workloads, o.Settle = []string{d.Workload}, 2*time.Second
	}
	if d.Name == "" || d.Workload == history.Expiring.Name || d.Read == broken.Frozen {
		o.Time = history.ExpiringTTL*time.Second + 2*o.Slack
	}
	report, err := Run(ctx, o)
	switch {
	case err != nil:
		return false, err.Error()
	case d.Name == "":
		return report.Verdict == Held, report.Reasons()
	}
	for _, w := range report.Workloads {
		for _, check := range w.Checks {
			if check.Verdict == Violated && check.Name == d.Check {
				return true, check.Story
			}
		}
	}
	return false, fmt.Sprintf("the check %q did not detect that %s: %s", d.Check, d.About, report.Reasons())
}
