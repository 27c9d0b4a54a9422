package values

import (
	"context"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/kvadapter"
)

// An audit or a transfer of values that fails must begin again with the first key. The larger the cache, the likelier it
// meets a server that stalls, until it never ends. So such a job repeats the step that has failed.

// A step is repeated every retryEvery, for up to mostPatience.
const (
	retryEvery   = 100 * time.Millisecond
	mostPatience = 5 * time.Second
)

// Job is the retry policy of one job over all items. Whoever begins the job passes it to each of its steps. Its calls of
// Retry must not be concurrent.
type Job struct {
	began   time.Time
	givenUp bool

	fleet  kvadapter.Managed // the job needs the records of these servers; nil if it needs none
	resets int64             // of fleet, when the job began
}

// BeginJob returns a job that begins now. It goes on even if a server has restarted, so its caller must find out what is
// left to do.
func BeginJob() *Job { return &Job{began: time.Now()} }

// NoRetries returns a job that tries each step once.
func NoRetries() *Job { return &Job{givenUp: true} }

func (*common) BeginGuardedJob() *Job { return NoRetries() }

func (st *servers) BeginGuardedJob() *Job {
	m := st.fleet.Measured()
	if !m.ReportsResets { // a failure may be the only sign of a restart
		return NoRetries()
	}
	return &Job{began: time.Now(), fleet: st.fleet, resets: m.Resets}
}

// Retry calls step until it succeeds, and returns its last error. It begins new tries for as long as the job had run
// before, so a server that was down from the beginning delays nothing, and for 5 s at most. Once it has given up, it
// calls each step once.
func (j *Job) Retry(ctx context.Context, step func() error) error {
	if j.givenUp {
		return step()
	}
	lastTry := time.Now().Add(min(time.Since(j.began), mostPatience))
	err := step()
	for err != nil && j.awaitRetry(ctx, lastTry) {
		err = step()
	}
	j.givenUp = err != nil
	return err
}

// awaitRetry waits for the next try, and reports whether there is one. The step may have given up by itself,
// in a Retry of its own.
func (j *Job) awaitRetry(ctx context.Context, lastTry time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, lastTry)
	defer cancel()
	for !j.givenUp && time.Until(lastTry) >= retryEvery && ctx.Err() == nil {
		sleep.For(ctx, retryEvery)
		if j.fleet == nil {
			return true
		}
		if m, err := j.fleet.Measure(ctx, retryEvery/2); err == nil {
			return m.Resets == j.resets
		}
	}
	return false
}
