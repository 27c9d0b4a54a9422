package values

import (
	"context"
	"time"

	"github.com/attunekv/attune/kvadapter"
)

// An audit or a transfer of values that fails must begin again with the first key. The larger the cache, the likelier it
// meets a server that stalls, until it never ends. So such a job repeats the step that has failed.

// A step is repeated every retryEvery, for up to mostPatience.
const (
	retryEvery   = 100 * time.Millisecond
	mostPatience = 5 * time.Second
)

// job is the state of [Retry] in a context.
type job struct {
	began   time.Time
	givenUp bool

	fleet  kvadapter.Managed // the job needs the records of these servers; nil if it needs none
	resets int64             // of fleet, when the job began
}

type jobKey struct{}

// BeginJob returns the context for a job over all items, which begins now. Its calls of [Retry] must not be concurrent.
// The job goes on even if a server has restarted, so its caller must find out what is left to do.
func BeginJob(ctx context.Context) context.Context {
	return context.WithValue(ctx, jobKey{}, &job{began: time.Now()})
}

func (*common) BeginGuardedJob(ctx context.Context) context.Context { return ctx }

func (st *servers) BeginGuardedJob(ctx context.Context) context.Context {
	m := st.fleet.Measured()
	if !m.ReportsResets { // a failure may be the only sign of a restart
		return ctx
	}
	return context.WithValue(ctx, jobKey{}, &job{began: time.Now(), fleet: st.fleet, resets: m.Resets})
}

// Retry calls step until it succeeds, and returns its last error. It begins new tries for as long as the job of ctx had
// run before, so a server that was down from the beginning delays nothing, and for 5 s at most. Once it has given up, and
// without a job, it calls each step once.
func Retry(ctx context.Context, step func() error) error {
	j, _ := ctx.Value(jobKey{}).(*job)
	if j == nil || j.givenUp {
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
func (j *job) awaitRetry(ctx context.Context, lastTry time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, lastTry)
	defer cancel()
	for !j.givenUp && time.Until(lastTry) >= retryEvery && ctx.Err() == nil {
		sleep(ctx, retryEvery)
		if j.fleet == nil {
			return true
		}
		if m, err := j.fleet.Measure(ctx, retryEvery/2); err == nil {
			return m.Resets == j.resets
		}
	}
	return false
}
