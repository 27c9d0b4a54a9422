// Package crawler parses the listing of a memcached server's keys, and waits for a server that is too busy to list them.
//
// memcached lists keys (lru_crawler metadump) with its crawler, which does one job at a time. It also uses the
// crawler to look for expired items, right after its start and then at intervals. So a healthy server may refuse any
// request for a listing, even if it has only one client.
package crawler

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// maxWait is how long a server may be busy. Another listing, or the growth of its hash table, can take this long
	// on a loaded server with many items.
	maxWait = time.Minute
	// The pause between requests doubles from firstPause up to maxPause.
	firstPause = 20 * time.Millisecond
	maxPause   = time.Second
)

// ErrBusy means that the server is listing keys for another client, looking for expired items, or growing its hash
// table.
var ErrBusy = errors.New("it cannot list its keys now")

// Busy returns an error that wraps [ErrBusy] if line, a response line without its line end, refuses a listing only
// for the moment. For any other line it returns nil.
func Busy(line string) error {
	switch {
	case strings.HasPrefix(line, "BUSY"), // with another listing, or the crawler's own work
		line == "ERROR locked try again later",    // its hash table grows
		line == "ERROR an unknown error happened": // its crawler starts or ends
		return fmt.Errorf("%w: it answered %q; try again later", ErrBusy, line)
	}
	return nil
}

// Retry calls list until it returns anything other than [ErrBusy], for up to a minute, and returns its last result.
// If ctx ends during a pause, it returns the cause of ctx.
func Retry(ctx context.Context, list func() error) error {
	for start, pause := time.Now(), firstPause; ; pause = min(2*pause, maxPause) {
		err := list()
		if !errors.Is(err, ErrBusy) || time.Since(start) > maxWait {
			return err
		}
		if !sleep.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}
