package values

import (
	"context"
	"time"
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
}

type jobKey struct{}

// BeginJob returns the context for a job over all items, which begins now. Its calls of [Retry] must not be concurrent.
func BeginJob(ctx context.Context) context.Context {
	return context.WithValue(ctx, jobKey{}, &job{began: time.Now()})
}

// Retry calls step until it succeeds, and returns its last error. It gives up after as long as the job of ctx had run
// before, so a server that was down from the beginning delays nothing, and after 5 s at most. Once it has given up, and
// without a job, it calls each step once.
func Retry(ctx context.Context, step func() error) error {
	j, _ := ctx.Value(jobKey{}).(*job)
	if j == nil {
		return step()
	}
	lastTry := time.Now().Add(min(time.Since(j.began), mostPatience))
	for {
		err := step()
		if err == nil {
			return nil
		}
		if j.givenUp || time.Until(lastTry) < retryEvery || ctx.Err() != nil {
			j.givenUp = true
			return err
		}
		sleep(ctx, retryEvery)
	}
}
