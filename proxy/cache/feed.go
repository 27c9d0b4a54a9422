package cache

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/transport/loan"
)

const (
	// renewPause is the least time between two requests for a sublease. It doubles with each denial, and begins anew after
	// pauseSteps of them: a request that finds the leader's lease lapsed renews it, so the next must come before it lapses again.
	renewPause, pauseSteps = 2 * time.Millisecond, 6
	// inUseFor is for how long after the last read of its copies the sublease of a shard is renewed with the others.
	inUseFor = time.Minute
	// Denials form a series while their requests are less than seriesGap apart. One of longSeries, about 5 s, is logged.
	seriesGap, longSeries = 100 * time.Millisecond, 240
	// A request without an answer ends the pipe once it has been waited for during longestSilence. At most longestStep counts for the
	// time between two reads, as the proxy itself may have been stalled.
	longestSilence, longestStep = 2 * time.Second, 500 * time.Millisecond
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

	obeyed uint32 // awaited messages that are not confirmed yet

	mu     sync.Mutex // guards shards, and the schedule of each
	shards map[uint32]*shard
}

// shard is a shard at its leader, until a DropAll or the end of the pipe.
type shard struct {
	feed   *feed
	number uint32
	isVoid atomic.Bool // its copies stay in memory until they are replaced or evicted

	lease  atomic.Pointer[sublease] // nil unless there has been one
	readAt atomic.Int64             // when one of its copies was last read, to within renewPause

	// The rest is the schedule of its Renews.
	renewAt           time.Duration // when the next is due
	isAsking          bool          // one has no answer yet
	waited, checkedAt time.Duration // for how long that was waited for, up to which time
	denials           int           // in the present series
	deniedAt          time.Duration // the time of the last Renew that was denied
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
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, sh := range f.shards {
		sh.isVoid.Store(true)
	}
	clear(f.shards)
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
		if f.granted(m, c.clock()) {
			c.noteRefusal(noSublease)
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
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.shards[number] == nil {
		f.shards[number] = &shard{feed: f, number: number}
	}
	return f.shards[number]
}

func (f *feed) dropAll(number uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.shards[number] != nil {
		f.shards[number].isVoid.Store(true)
		delete(f.shards, number)
	}
}

// covers reports whether the copies that were found after now may be used. A sublease that has arrived since does not count, as a Drop
// may have come between the lookup and it.
func (sh *shard) covers(now time.Duration) bool {
	l := sh.lease.Load()
	return l != nil && l.received < now && now < l.until
}

// noteRead records the read of a copy. It reports whether that has brought the shard back into use.
func (sh *shard) noteRead(now time.Duration) (wasUnused bool) {
	if now-time.Duration(sh.readAt.Load()) < renewPause { // all sessions would contend for the field
		return false
	}
	wasUnused = !sh.isInUse(now)
	sh.readAt.Store(int64(now))
	return wasUnused
}

func (sh *shard) isInUse(now time.Duration) bool {
	readAt := time.Duration(sh.readAt.Load())
	return readAt != 0 && now-readAt < inUseFor
}

// renew asks for the subleases that are due, of the shards in use.
func (f *feed) renew(now time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	asks := false
	for _, sh := range f.shards {
		switch {
		case sh.isAsking:
			sh.awaitGrantLocked(now)
		case now >= sh.renewAt && sh.isInUse(now):
			sh.isAsking, sh.waited, sh.checkedAt = true, 0, now
			f.pipe.Queue(&loan.Message{Kind: loan.Renew, Shard: sh.number, Asked: now})
			asks = true
		}
	}
	if asks {
		f.pipe.Flush()
	}
}

// awaitGrantLocked ends the pipe if the answer to a Renew is overdue.
func (sh *shard) awaitGrantLocked(now time.Duration) {
	if now > sh.checkedAt { // another session may have read the clock later
		sh.waited += min(now-sh.checkedAt, longestStep)
		sh.checkedAt = now
	}
	if sh.waited > longestSilence {
		sh.feed.pipe.End(errSilent)
	}
}

// granted handles a Grant. It counts from the request, as it may have been delayed for any time. The result says whether it
// completes a long series of denials.
func (f *feed) granted(m *loan.Message, now time.Duration) (isLongDenied bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	sh := f.shards[m.Shard]
	if sh == nil {
		return false
	}
	next, was := &sublease{now, m.Asked + m.Lasts}, sh.lease.Load()
	if was != nil && now < was.until {
		next.received, next.until = was.received, max(was.until, next.until)
	}
	sh.lease.Store(next)
	pause := max(m.Lasts/2, renewPause)
	if m.Lasts > 0 {
		sh.denials = 0
	} else {
		pause = sh.deniedLocked(m.Asked)
	}
	sh.renewAt, sh.isAsking = m.Asked+pause, false
	return sh.denials > 0 && sh.denials%longSeries == 0
}

// deniedLocked counts the denial of the Renew that was made at a time, and returns the pause before the next.
func (sh *shard) deniedLocked(asked time.Duration) (pause time.Duration) {
	if asked-sh.deniedAt >= seriesGap {
		sh.denials = 0
	}
	pause = renewPause << (sh.denials % pauseSteps)
	sh.denials, sh.deniedAt = sh.denials+1, asked
	return pause
}
