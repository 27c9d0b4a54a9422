package move

import (
	"context"
	"encoding/base64"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// restoreBatch and restoreBytes limit the number and the total size of the requests that are sent before
	// responses are read. An item of restoreBytes or more is sent alone.
	restoreBatch = 256
	restoreBytes = 64 << 10
	// retryTimeout limits the retries after temporary errors.
	retryTimeout = 30 * time.Second
	restorePause = 200 * time.Millisecond
	// maxListed is the number of rejected items that are listed.
	maxListed = 10
	// longestTTL, in seconds, is the largest relative exptime.
	longestTTL = 60 * 60 * 24 * 30
)

// batch is a number of requests that are sent together.
type batch struct {
	requests []byte
	ends     []int // offset in requests at which each request ends
	keys     []string
}

// sendBatches sends the batches that read creates, over several connections, and waits for the
// responses. count is called with each response, on any goroutine.
func sendBatches(ctx context.Context, servers []string, access client.Access, connections int, count func(key, reply string), read func(send func(*batch) error) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	batches := make(chan *batch)
	var workers sync.WaitGroup
	for range connections {
		workers.Go(func() {
			c := client.New(servers...)
			defer c.Close()
			c.Timeout, c.Access = retryTimeout, access
			for b := range batches {
				if err := b.send(ctx, c, count); err != nil {
					cancel(err) // the first error is returned
				}
			}
		})
	}
	err := read(func(b *batch) error {
		select {
		case batches <- b:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	})
	close(batches)
	workers.Wait()
	if err == nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return err
}

// appendKey appends the key of a meta command. If the text protocol cannot carry the key, appendKey encodes it
// in base64 and returns true: the command then needs the flag b.
func appendKey(req, key []byte) (_ []byte, binary bool) {
	if slices.ContainsFunc(key, func(c byte) bool { return c <= ' ' || c == 0x7f }) {
		return base64.StdEncoding.AppendEncode(req, key), true
	}
	return append(req, key...), false
}

// send sends a batch until every request has a final response. The requests must be idempotent.
func (b *batch) send(ctx context.Context, c *client.Client, count func(key, reply string)) error {
	giveUp := time.Now().Add(retryTimeout)
	for done, start := 0, 0; done < len(b.ends); {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		before := done
		err := c.Raw(ctx, b.requests[start:], func(line, _ []byte) bool {
			count(b.keys[done], string(line))
			done++
			return done < len(b.ends)
		})
		if line, refused := client.ErrorLine(err); refused && !isTemporary(line) {
			count(b.keys[done], line)
			done++
			err = nil
		}
		if done > 0 {
			start = b.ends[done-1]
		}
		switch {
		case done > before:
			giveUp = time.Now().Add(retryTimeout)
		case err != nil && (time.Now().After(giveUp) || !temporary(err)):
			return err
		}
		if err != nil {
			sleep.For(ctx, restorePause)
		}
	}
	return nil
}

// isTemporary reports whether line is a temporary error.
func isTemporary(line string) bool {
	doesNotFit := strings.Contains(line, "too large") || strings.Contains(line, "out of memory")
	return (strings.HasPrefix(line, "SERVER_ERROR") && !doesNotFit) || strings.HasPrefix(line, "ERROR Too many")
}

// temporary reports whether the same request may succeed later.
func temporary(err error) bool {
	var lost *client.LostError
	line, refused := client.ErrorLine(err)
	disconnected := errors.As(err, &lost) || errors.Is(err, client.ErrUnreachable)
	return disconnected || (refused && isTemporary(line))
}
