package cache

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/transport/loan"
)

const (
	// renewPause is the least time between two requests for a sublease. It doubles with each denial, and begins anew after
	// pauseSteps of them: a request that finds the leader's lease lapsed renews it, so the next must come before it lapses again.
	renewPause, pauseSteps = 2 * time.Millisecond, 6
	// Denials form a series while their requests are less than seriesGap apart. One of longSeries, about 5 s, is logged.
	seriesGap, longSeries = 100 * time.Millisecond, 240
	// longestSilence is the time after which a request without an answer ends the pipe.
	longestSilence = 2 * time.Second
)

const (
	noLeader   = Refusal("none of those in the setting controllers leads the shard of a key, or its leader does not lend")
	noSublease = Refusal("the leader grants no sublease: its peers lack read-lease or do not answer, or this proxy has confirmed recalls too late")
)

var errSilent = errors.New("the controller does not answer")

// feed applies the messages of one controller to the cache.
type feed struct {
	scope  *Scope
	lender Lender
	pipe   *loan.Pipe
	name   string // of the controller, once it is known; scope.mu guards it

	shards map[uint32]*shard
	obeyed uint32 // awaited messages that are not confirmed yet
}

// shard is a shard at its leader, until a DropAll or the end of the pipe.
type shard struct {
	feed   *feed
	number uint32
	isVoid atomic.Bool // its copies stay in memory until they are replaced or evicted

	lease   atomic.Pointer[sublease] // nil unless there has been one
	renewAt atomic.Int64             // when the next Renew is due
	askedAt atomic.Int64             // the time of the Renew that has no answer yet, or 0

	// Only the feed uses these.
	denials  int           // in the present series
	deniedAt time.Duration // the time of the last Renew that was denied
}

// sublease permits the use of the copies that the cache has at any time after received.
type sublease struct{ received, until time.Duration }

// run opens the pipe, and returns why it has ended.
func (f *feed) run() error {
	ctx, cancel := context.WithTimeout(f.pipe.Context(), dialTimeout)
	defer cancel()
	conn, err := f.lender.Borrow(ctx)
	if err != nil {
		return err
	}
	err = f.pipe.Run(conn, f.handle)
	for number := range f.shards {
		f.dropAll(number)
	}
	return err
}

func (f *feed) handle(m *loan.Message, more bool) error {
	c := f.scope.cache
	switch m.Kind {
	case loan.Hello:
		f.scope.mu.Lock()
		f.name = m.Controller
		f.scope.mu.Unlock()
	case loan.Copy:
		c.copies.Set(m.ID, &entry{from: f.shard(m.Shard), received: c.clock(), ends: m.Asked + m.Lasts, key: m.Key, item: m.Item})
		c.Borrowed.Add(1)
	case loan.Elsewhere:
		m.Kind, m.Hops = loan.Want, m.Hops+1
		if !f.scope.send(m, f) {
			c.noteRefusal(noLeader)
		}
	case loan.Refusal:
		c.noteRefusal(Refusal(m.Reason))
	case loan.Grant:
		if f.shards[m.Shard] != nil {
			f.shards[m.Shard].granted(m, c.clock())
		}
	case loan.Drop:
		c.copies.Invalidate(m.ID)
		c.Recalled.Add(1)
	case loan.DropAll:
		f.dropAll(m.Shard)
	default:
		return fmt.Errorf("the controller has sent a message of kind %d", m.Kind)
	}
	if m.Awaited {
		f.obeyed++
	}
	if f.obeyed > 0 && !more {
		f.pipe.Queue(&loan.Message{Kind: loan.Confirm, Count: f.obeyed})
		f.pipe.Flush()
		f.obeyed = 0
	}
	return nil
}

func (f *feed) shard(number uint32) *shard {
	if f.shards[number] == nil {
		f.shards[number] = &shard{feed: f, number: number}
	}
	return f.shards[number]
}

func (f *feed) dropAll(number uint32) {
	if f.shards[number] != nil {
		f.shards[number].isVoid.Store(true)
		delete(f.shards, number)
	}
}

// covers reports whether the copies that were found after now may be used, and renews the sublease when that is due. A sublease
// that has arrived since does not count, as a Drop may have come between the lookup and it.
func (sh *shard) covers(now time.Duration) bool {
	pipe := sh.feed.pipe
	switch askedAt := time.Duration(sh.askedAt.Load()); {
	case askedAt != 0 && now-askedAt > longestSilence:
		pipe.End(errSilent)
	case askedAt == 0 && int64(now) >= sh.renewAt.Load() && sh.askedAt.CompareAndSwap(0, int64(now)):
		pipe.Queue(&loan.Message{Kind: loan.Renew, Shard: sh.number, Asked: now})
		pipe.Flush()
	}
	l := sh.lease.Load()
	return l != nil && l.received < now && now < l.until
}

// granted handles a Grant. It counts from the request, as it may have been delayed for any time.
func (sh *shard) granted(m *loan.Message, now time.Duration) {
	next, was := &sublease{now, m.Asked + m.Lasts}, sh.lease.Load()
	if was != nil && now < was.until {
		next.received, next.until = was.received, max(was.until, next.until)
	}
	sh.lease.Store(next)
	pause := max(m.Lasts/2, renewPause)
	if m.Lasts > 0 {
		sh.denials = 0
	} else {
		pause = sh.denied(m.Asked)
	}
	sh.renewAt.Store(int64(m.Asked + pause))
	sh.askedAt.Store(0)
}

// denied counts the denial of the Renew that was made at a time, and returns the pause before the next.
func (sh *shard) denied(asked time.Duration) (pause time.Duration) {
	if asked-sh.deniedAt >= seriesGap {
		sh.denials = 0
	}
	pause = renewPause << (sh.denials % pauseSteps)
	sh.denials, sh.deniedAt = sh.denials+1, asked
	if sh.denials%longSeries == 0 {
		sh.feed.scope.cache.noteRefusal(noSublease)
	}
	return pause
}
