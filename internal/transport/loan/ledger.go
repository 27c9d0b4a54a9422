package loan

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

const (
	// recordBytes and holdingBytes are the memory of a key in a ledger, and of each of its copies.
	recordBytes, holdingBytes = 112, 40
	// remembered is how long a ledger keeps a key without copies after its last write, or after it has first been found absent.
	remembered = time.Minute
	// tidiedAtOnce is how many keys are examined to find those that can be forgotten.
	tidiedAtOnce = 64
)

// Memory bounds the ledgers of a controller together.
type Memory interface {
	// TakeForLoans counts bytes if they fit, and reports whether they did.
	TakeForLoans(bytes int64) bool
	ReleaseLoans(bytes int64)
}

// Ledger has the copies that the leader of a shard has lent. It must learn of each change before that can be committed. Any
// goroutine may call its methods.
type Ledger struct {
	clock  func() time.Duration
	wake   func() // is called when the last proxy has confirmed a recall
	memory Memory

	mu       sync.Mutex         // guards the rest, and orders the messages about the shard
	records  map[uint64]*record // by a half of the key's hash; keys that share it are recalled together
	bytes    int64              // of the records
	accounts map[*Borrower]*account
	all      record // stands for all keys, and has no copies
	closed   bool
}

// account is what a Ledger knows of a Borrower.
type account struct {
	*Borrower
	shard uint32
	until time.Duration // the end of its sublease
	// closedBy is the recall of all its copies, or nil. A further copy opens another account.
	closedBy *recall
}

// record is what a Ledger knows of a key.
type record struct {
	quietSince time.Duration // no write was attempted since then
	copies     []holding
	recall     *recall // the last one; nil if there was none
}

// holding is a copy that a proxy has.
type holding struct {
	by   *account
	id   uint64
	ends time.Duration
}

// recall waits for the proxies that may still use some copies.
type recall struct {
	wake         func()
	began, until time.Duration // until is the end of the last of their subleases
	open         atomic.Int32  // how many have yet to confirm
}

func (r *recall) isOver(now time.Duration) bool {
	return r == nil || r.open.Load() == 0 || now > r.until
}

func (r *recall) confirm() {
	if r.open.Add(-1) == 0 {
		r.wake()
	}
}

// NewLedger returns an empty Ledger. clock must be positive and monotonic. wake must not block.
func NewLedger(clock func() time.Duration, wake func(), memory Memory) *Ledger {
	return &Ledger{
		clock: clock, wake: wake, memory: memory,
		records: make(map[uint64]*record), accounts: make(map[*Borrower]*account), all: record{quietSince: longAgo},
	}
}

// Offer is an item that the leader would lend, or the absence of one.
type Offer struct {
	Hash attune.KeyHash
	Item Item
	// Left is how long the item lives.
	Left time.Duration
	// IsCurrent reports whether the item is still the newest in the log. Any change that it has not seen must be recalled afterwards.
	IsCurrent func() bool
}

// Lend answers a Want with a Copy, unless writes of its key were attempted within its Quiet, the proxy has it under
// another ID, or memory is short.
func (l *Ledger) Lend(to *Borrower, want *Message, o Offer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || to.IsCongested() || !o.IsCurrent() {
		return
	}
	now := l.clock()
	r := l.recordLocked(&o, now)
	if r == nil || !r.hasRested(now, max(want.Quiet, LeastQuiet)) || !l.all.hasRested(now, LeastQuiet) {
		return
	}
	a := l.accounts[to]
	if a == nil {
		a = &account{Borrower: to, shard: want.Shard}
		l.accounts[to] = a
	}
	l.removeLocked(r, func(h holding) bool { return h.isVoid(now) })
	// With any number of IDs for one key, a proxy could make all writes wait for this lock.
	hasOtherID := slices.ContainsFunc(r.copies, func(h holding) bool { return h.by == a && h.id != want.ID })
	if hasOtherID || !l.takeLocked(holdingBytes) {
		return
	}
	l.removeLocked(r, func(h holding) bool { return h.by == a })
	left := min(o.Left, Longest)
	r.copies = append(r.copies, holding{a, want.ID, now + left})
	to.conduct.of.Lent.Add(1)
	to.Queue(&Message{Kind: Copy, Shard: want.Shard, Key: want.Key, ID: want.ID, Asked: want.Asked, Lasts: withoutMargin(left), Item: o.Item})
}

// recordLocked returns the record of an offered key, or nil if there is no memory for a new one.
func (l *Ledger) recordLocked(o *Offer, now time.Duration) *record {
	r := l.records[o.Hash[0]]
	if r == nil && l.takeLocked(recordBytes) {
		r = &record{quietSince: longAgo}
		if !o.Item.Exists { // it has no version that tells its age
			r.quietSince = now
		}
		l.records[o.Hash[0]] = r
	}
	return r
}

// longAgo is before all readings of a clock, by more than any time that a ledger waits for.
const longAgo = -24 * time.Hour

func (r *record) hasRested(now, quiet time.Duration) bool {
	return now-r.quietSince >= quiet && r.recall.isOver(now)
}

// isVoid reports whether the proxy will never use the copy again.
func (h holding) isVoid(now time.Duration) bool {
	wasRecalled := h.by.closedBy != nil && h.by.closedBy.isOver(now)
	return now > h.ends || wasRecalled || h.by.isGone(now)
}

func (a *account) isGone(now time.Duration) bool { return a.HasEnded() && now > a.until }

func (l *Ledger) takeLocked(bytes int64) bool {
	fits := l.memory.TakeForLoans(bytes)
	if fits {
		l.bytes += bytes
	}
	return fits
}

func (l *Ledger) releaseLocked(bytes int64) {
	l.bytes -= bytes
	l.memory.ReleaseLoans(bytes)
}

// removeLocked forgets the copies of r that match.
func (l *Ledger) removeLocked(r *record, matches func(holding) bool) {
	before := len(r.copies)
	r.copies = slices.DeleteFunc(r.copies, matches)
	l.releaseLocked(int64(before-len(r.copies)) * holdingBytes)
	if len(r.copies) == 0 {
		r.copies = nil
	}
}

// Renew answers a Renew. The leader's own lease lasts for at least left.
func (l *Ledger) Renew(to *Borrower, renew *Message, left time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a, now := l.accounts[to], l.clock()
	hangs, isInArrears := to.standing(now)
	if isInArrears {
		to.Queue(&Message{Kind: Refusal, Reason: tooLate})
	}
	if a == nil || left <= 0 || hangs || isInArrears {
		to.Deny(renew)
		return
	}
	a.until = max(a.until, now+WithMargin(left))
	to.conduct.noteSublease(now, WithMargin(left))
	to.Queue(&Message{Kind: Grant, Shard: renew.Shard, Asked: renew.Asked, Lasts: left})
}

// Deny answers a Renew with no sublease.
func (b *Borrower) Deny(renew *Message) {
	b.Queue(&Message{Kind: Grant, Shard: renew.Shard, Asked: renew.Asked})
}

// Recall has the copies of a key dropped, and reports whether none can be used any more. It may be called again until then.
func (l *Ledger) Recall(hash attune.KeyHash) (isOver bool) {
	_, isOver = l.recall(hash)
	return isOver
}

// RecallIfLent is Recall, but reports whether a proxy has had a copy, or may still use one.
func (l *Ledger) RecallIfLent(hash attune.KeyHash) bool {
	hadCopies, isOver := l.recall(hash)
	return hadCopies || !isOver
}

func (l *Ledger) recall(hash attune.KeyHash) (hadCopies, isOver bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.records[hash[0]]
	if r == nil {
		return false, true
	}
	now := l.clock()
	r.quietSince = now
	l.removeLocked(r, func(h holding) bool { return h.isVoid(now) })
	hadCopies = len(r.copies) > 0
	if hadCopies {
		r.recall = &recall{wake: l.wake, began: now}
		for _, h := range r.copies {
			h.by.void(&Message{Kind: Drop, ID: h.id}, r.recall)
			h.by.conduct.of.Recalled.Add(1)
		}
		l.removeLocked(r, func(holding) bool { return true })
	}
	return hadCopies, r.recall.isOver(now)
}

// RecallAll is Recall for all keys.
func (l *Ledger) RecallAll() (isOver bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.recallAllLocked()
}

func (l *Ledger) recallAllLocked() (isOver bool) {
	now := l.clock()
	l.all.quietSince = now
	if len(l.accounts) > 0 {
		l.all.recall = &recall{wake: l.wake, began: now}
		for _, a := range l.accounts {
			a.void(&Message{Kind: DropAll, Shard: a.shard}, l.all.recall)
			a.Flush()
			a.closedBy = l.all.recall
		}
		clear(l.accounts)
	}
	return l.all.recall.isOver(now)
}

// void sends a Drop or a DropAll. If the proxy has no sublease, that can wait for the next Grant.
func (a *account) void(m *Message, r *recall) {
	if r.began > a.until {
		a.Queue(m)
		return
	}
	r.until = max(r.until, a.until)
	r.open.Add(1)
	a.await(m, r, a.until)
}

// Close is RecallAll for a ledger that will lend no more, and whose other results no longer count. It releases the memory.
func (l *Ledger) Close() (isOver bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed, l.records = true, nil
	l.releaseLocked(l.bytes)
	return l.recallAllLocked()
}

// Tidy forgets some of the loans that have ended, and reports whether nothing is left. It is called periodically.
func (l *Ledger) Tidy() (isEmpty bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, examined := l.clock(), 0
	for hash, r := range l.records { // from a random place on
		l.removeLocked(r, func(h holding) bool { return h.isVoid(now) })
		if len(r.copies) == 0 && r.hasRested(now, remembered) {
			delete(l.records, hash)
			l.releaseLocked(recordBytes)
		}
		examined++
		if examined == tidiedAtOnce {
			break
		}
	}
	maps.DeleteFunc(l.accounts, func(_ *Borrower, a *account) bool { return a.isGone(now) })
	return len(l.records) == 0
}
