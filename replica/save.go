package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/writebehind"
)

// Sentinel errors of a Save.
var (
	// ErrSaving is returned by Save while an earlier one is open. Close that
	// first, or try again later.
	ErrSaving = errors.New("the items are being saved already")
	// ErrSaveBehind is returned by Each when items were overwritten or deleted faster than they
	// were read, so that their copies exceeded the limit. Read them faster, or when less is
	// written.
	ErrSaveBehind = errors.New("items are overwritten faster than they are saved")
	// ErrSaveReplaced is returned by Each when Install replaced the index. Start a new Save.
	ErrSaveReplaced = errors.New("the index was replaced by that of another controller")
)

const (
	// saveItems and saveBytes are how much is copied under one hold of a
	// segment's lock: ten microseconds' work.
	saveItems = 32
	saveBytes = 64 << 10
	// touchCost is the approximate size of a hash in a part's set, in bytes.
	touchCost = 40
	// maxLost is how many items without their bytes are noted.
	maxLost = 1 << 16
)

// Save is a snapshot of all items with their bytes, read while they change.
//
// An item that is about to change, and was not read yet, is copied first: once, however often it
// changes. Copies are read before anything else, so the memory for them depends on how slow the
// reader is. It is bounded: see [ErrSaveBehind].
//
// An [IndexSnapshot] copies pages of the index, and the bytes would have to be fetched later, when
// they may have changed. There is one at a time, for the engines, which should not wait for a
// snapshot.
type Save struct {
	replica *Replica
	scanner kvadapter.Scanner
	now     uint64 // an entry's time: items that expired by then are skipped
	floor   uint64
	rules   *ruleSet
	limit   int64
	parts   [segments]part

	counted atomic.Bool  // over is final
	indexed int64        // items at the start, expired and flushed ones included
	over    atomic.Int64 // expired or flushed ones found
	given   int64        // items passed to fn; reader only

	held   atomic.Int64 // bytes of aside, and of the sets of parts
	failed atomic.Bool  // err is set

	mu    sync.Mutex // guards the rest; taken under the lock of a segment
	aside []saved
	lost  map[attune.KeyHash]attune.Item // items whose bytes are not here, some of them
	err   error
}

// saved is an item with its key.
type saved struct {
	text []byte
	item attune.Item
	buf  []byte // backs both; reused
}

func (s *saved) bytes() int64 { return int64(len(s.text)+len(s.item.Value)) + 128 }

// part is a segment as a Save sees it, guarded by the segment's lock.
type part struct {
	save *Save
	// pos: entries at and above it were emitted, or are in touched.
	pos uint32
	// touched are keys that changed since the snapshot, or that need not be emitted for another
	// reason.
	touched map[attune.KeyHash]struct{}
	// owed are touched items whose bytes are still in an external backend, and must be read before
	// they are overwritten.
	owed map[attune.KeyHash]attune.Item
}

// Save takes a snapshot: every change that was applied before is in the Save, none that comes later
// is. now, in unix milliseconds, determines expiry. limit, in bytes, bounds the copies of items
// that change before they are read. The caller must Close it. Errors: [ErrSaving], [ErrNoScan].
func (r *Replica) Save(now, limit int64) (*Save, error) {
	sv := &Save{replica: r, now: since(now), limit: limit}
	sv.scanner, _ = r.backend.(kvadapter.Scanner)
	if r.memory == nil && sv.scanner == nil {
		return nil, ErrNoScan
	}
	if !r.saving.CompareAndSwap(false, true) {
		return nil, ErrSaving
	}
	for i := range sv.parts {
		sv.parts[i] = part{save: sv, touched: make(map[attune.KeyHash]struct{})}
	}
	r.lockAll()
	defer r.unlockAll()
	sv.floor, sv.rules = r.floor.Load(), r.rules.clone()
	sv.indexed = r.items.Load()
	for i := range r.segs {
		s, p := &r.segs[i], &sv.parts[i]
		p.pos, s.part = s.n, p
		// A scan may miss queued records that reach the backend meanwhile.
		var queued []attune.KeyHash
		r.queue.Each(uint8(i), func(q *writebehind.Entry) {
			if e, _ := s.find(q.Key.Hash); e != nil && !q.Delete && q.Record.Stamp.Version == e.stored {
				queued = append(queued, e.hash)
			}
		})
		for _, h := range queued {
			e, _ := s.find(h)
			p.leave(s, e)
		}
	}
	return sv, nil
}

// Close ends the Save: nothing is kept for it any more.
func (sv *Save) Close() {
	for i := range sv.parts {
		sv.end(i)
	}
	sv.replica.saving.Store(false)
}

// end detaches the Save from segment i.
func (sv *Save) end(i int) {
	s := &sv.replica.segs[i]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.part != nil {
		sv.held.Add(-touchCost * int64(len(s.part.touched)))
		s.part = nil
		sv.parts[i] = part{}
	}
}

// Missing is the number of items of the snapshot that were not given to fn, as this replica does
// not have their bytes: they have not arrived yet, or the backend has lost them. It is valid after
// Each has returned, and changes as they are fetched.
func (sv *Save) Missing() int64 { return max(sv.indexed-sv.over.Load()-sv.given, 0) }

// Each calls fn for every item of the snapshot that has its bytes here, in no order. With an
// external backend there may be identical duplicates. Key and Value are valid until fn returns.
// Each ends with fn's error, and is called once. Errors: [ErrSaveBehind], [ErrSaveReplaced], the
// backend's, fn's.
func (sv *Save) Each(ctx context.Context, fn func(key []byte, it attune.Item) error) error {
	give := func(s *saved) error { return sv.emit(s.text, s.item, fn) }
	var err error
	if sv.replica.memory != nil {
		err = sv.walk(give)
	} else {
		err = sv.scan(ctx, give)
	}
	if err == nil {
		err = sv.emitCopied(give)
	}
	return err
}

// Lacking returns those of keys whose items are missing, and these items without their bytes. A
// caller that gets the bytes of version Stored elsewhere passes them to [Save.Emit]. It is called
// after Each has returned. Errors: the backend's.
func (sv *Save) Lacking(ctx context.Context, keys []attune.Key) (lacking []attune.Key, items []attune.Item, err error) {
	for _, key := range keys {
		sv.mu.Lock()
		it, lost := sv.lost[key.Hash]
		sv.mu.Unlock()
		if !lost && sv.replica.memory == nil {
			if it, lost = sv.wanted(key.Hash); lost {
				rec, err := sv.replica.backend.Get(ctx, key, nil)
				if err != nil && !errors.Is(err, kvadapter.ErrNotFound) {
					return lacking, items, err
				}
				lost = err != nil || !sv.replica.wrote(&it, &rec)
			}
		}
		if lost && it.Stored <= sv.rules.floor(sv.replica, key.Text) {
			_ = sv.Emit(key, it, nil) // it is only counted
		} else if lost {
			lacking, items = append(lacking, key), append(items, it)
		}
	}
	return lacking, items, nil
}

// Emit calls fn with an item of [Save.Lacking], as Each would have, once it has its
// bytes. Errors: fn's.
func (sv *Save) Emit(key attune.Key, it attune.Item, fn func(key []byte, it attune.Item) error) error {
	s := sv.replica.segment(key.Hash)
	s.mu.Lock()
	if s.part != nil && s.part.save == sv {
		s.part.touch(key.Hash)
		delete(s.part.owed, key.Hash)
	}
	s.mu.Unlock()
	sv.mu.Lock()
	delete(sv.lost, key.Hash)
	sv.mu.Unlock()
	return sv.emit(key.Text, it, fn)
}

// emit counts an item as found, and calls fn unless its prefix was flushed.
func (sv *Save) emit(text []byte, it attune.Item, fn func(key []byte, it attune.Item) error) error {
	sv.given++
	if it.Stored <= sv.rules.floor(sv.replica, text) {
		return nil
	}
	return fn(text, it)
}

// lose notes an item whose bytes were not found.
func (sv *Save) lose(h attune.KeyHash, it attune.Item) {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if sv.lost == nil {
		sv.lost = make(map[attune.KeyHash]attune.Item)
	}
	if len(sv.lost) < maxLost {
		sv.lost[h] = it
	}
}

// emitCopied emits the copied items.
func (sv *Save) emitCopied(give func(*saved) error) error {
	sv.mu.Lock()
	aside, err := sv.aside, sv.err
	sv.aside = nil
	sv.mu.Unlock()
	for i := range aside {
		if err != nil {
			return err
		}
		err = give(&aside[i])
		sv.held.Add(-aside[i].bytes())
		aside[i] = saved{}
	}
	return err
}

// walk iterates the index, for a backend in this process.
func (sv *Save) walk(give func(*saved) error) error {
	var batch [saveItems]saved
	for i := range sv.parts {
		for more := true; more; {
			if err := sv.emitCopied(give); err != nil {
				return err
			}
			var n int
			n, more = sv.take(i, &batch)
			for j := range n {
				if err := give(&batch[j]); err != nil {
					return err
				}
			}
		}
		sv.end(i)
	}
	return nil
}

// take copies the next items of segment i. Downwards, because a removal fills the
// hole with the last entry.
func (sv *Save) take(i int, batch *[saveItems]saved) (n int, more bool) {
	s := &sv.replica.segs[i]
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.part
	if sv.failed.Load() {
		return 0, false
	}
	p.pos = min(p.pos, s.n)
	size := 0
	for looked := 0; p.pos > 0 && n < saveItems && size < saveBytes && looked < 4*saveItems; looked++ {
		p.pos--
		e := s.at(p.pos)
		if _, touched := p.touched[e.hash]; touched {
			continue
		}
		if sv.gone(e) {
			continue
		}
		b := &batch[n]
		if !sv.load(e, b) {
			sv.lose(e.hash, e.full())
			continue
		}
		size += len(b.text) + len(b.item.Value)
		n++
	}
	return n, p.pos > 0
}

// gone reports whether e was not live at the snapshot, and counts it. That includes items that may
// have expired in the backend since.
func (sv *Save) gone(e *entry) bool {
	switch {
	case e.bare():
		return true
	case e.expired(sv.now), uint64(e.version) <= sv.floor,
		sv.replica.forgotten(e):
		if !sv.counted.Load() {
			sv.over.Add(1)
		}
		return true
	}
	return false
}

// countGone counts the expired and flushed items that the backend had dropped, and so did not list.
func (sv *Save) countGone() {
	for i := range sv.parts {
		s := &sv.replica.segs[i]
		s.mu.Lock()
		if p := s.part; p != nil && p.save == sv {
			for j := range min(p.pos, s.n) {
				if _, touched := p.touched[s.at(j).hash]; !touched {
					sv.gone(s.at(j))
				}
			}
		}
		s.mu.Unlock()
	}
	sv.counted.Store(true)
}

// load copies an item of an in-process backend.
func (sv *Save) load(e *entry, to *saved) bool {
	to.item = e.full()
	to.text, to.item.Value = sv.replica.copyOut(e, &to.buf)
	return to.text != nil
}

// scan lists an external backend, as the index has no key texts.
func (sv *Save) scan(ctx context.Context, give func(*saved) error) error {
	var to saved
	var failed error
	err := sv.scanner.Scan(ctx, func(text []byte, stamp kvadapter.Stamp, _ int) bool {
		if failed = sv.emitCopied(give); failed != nil {
			return false
		}
		key := attune.Key{Text: text, Hash: sv.replica.Hash(text)}
		it, ok := sv.wanted(key.Hash)
		if !ok || stamp != sv.replica.stamp(&it) {
			return true
		}
		rec, err := sv.replica.backend.Get(ctx, key, to.buf)
		if errors.Is(err, kvadapter.ErrNotFound) || err == nil && !sv.replica.wrote(&it, &rec) {
			return true // overwritten, after they were copied
		}
		if failed = err; failed != nil {
			return false
		}
		if len(rec.Value) < kvadapter.Large {
			to.buf = rec.Value[:0]
		}
		it.Value = notNil(rec.Value)
		to.text, to.item = text, it
		sv.markRead(key.Hash)
		failed = give(&to)
		return failed == nil
	})
	if failed != nil {
		return failed
	}
	sv.countGone()
	return err
}

// wanted returns the snapshot's item, if its bytes are still to be read.
func (sv *Save) wanted(h attune.KeyHash) (it attune.Item, ok bool) {
	s := sv.replica.segment(h)
	s.mu.Lock()
	defer s.mu.Unlock()
	if it, ok = s.part.owed[h]; ok {
		return it, true
	}
	if _, touched := s.part.touched[h]; touched {
		return it, false
	}
	e, _ := s.find(h)
	if e == nil {
		return it, false
	}
	if sv.gone(e) {
		s.part.touch(h) // once is enough
		return it, false
	}
	return e.full(), true
}

// markRead records that the bytes of an item were read.
func (sv *Save) markRead(h attune.KeyHash) {
	s := sv.replica.segment(h)
	s.mu.Lock()
	delete(s.part.owed, h)
	s.mu.Unlock()
}

// put puts an item aside. A lock of a segment is held.
func (sv *Save) put(it saved) {
	sv.held.Add(it.bytes())
	sv.mu.Lock()
	sv.aside = append(sv.aside, it)
	sv.mu.Unlock()
}

// fail aborts the Save; the first error is kept.
func (sv *Save) fail(err error) {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if sv.err == nil {
		sv.err, sv.aside = err, nil
		sv.failed.Store(true)
	}
}

// leaves is called before e changes a replicated field, is removed, or loses its
// bytes.
func (s *segment) leaves(e *entry) {
	if s.part != nil {
		s.part.leave(s, e)
	}
}

// leave puts the item aside, the first time.
func (p *part) leave(s *segment, e *entry) {
	sv := p.save
	if sv.failed.Load() {
		return
	}
	if _, touched := p.touched[e.hash]; touched {
		return
	}
	if here, i := s.find(e.hash); here == nil || i >= p.pos {
		return // emitted; or already unlinked, and visited before
	}
	p.touch(e.hash)
	if sv.gone(e) {
		return
	}
	var aside saved
	switch {
	case sv.replica.memory != nil:
		if !sv.load(e, &aside) {
			sv.lose(e.hash, e.full())
			return
		}
	default:
		it := e.full()
		q, there := sv.replica.queue.Find(e.hash)
		if !there || q.Delete || q.Record.Stamp.Version != it.Stored {
			if p.owed == nil {
				p.owed = make(map[attune.KeyHash]attune.Item)
			}
			p.owed[e.hash] = it
			return
		}
		it.Value = notNil(q.Record.Value)
		aside = saved{text: q.Key.Text, item: it}
	}
	sv.put(aside)
}

// touch excludes a key from the pass over the index.
func (p *part) touch(h attune.KeyHash) {
	if _, touched := p.touched[h]; touched {
		return
	}
	p.touched[h] = struct{}{}
	if p.save.held.Add(touchCost) > p.save.limit {
		p.save.fail(ErrSaveBehind)
	}
}

// enters is called when a hash gets an entry.
func (s *segment) enters(h attune.KeyHash) {
	if s.part != nil && !s.part.save.failed.Load() {
		s.part.touch(h)
	}
}

// moves is called before the entry at position i is removed, and the last one takes
// its place.
func (s *segment) moves(i uint32) {
	p := s.part
	if p == nil || p.save.failed.Load() {
		return
	}
	p.leave(s, s.at(i))
	if last := s.n - 1; i < p.pos && last >= p.pos {
		p.touch(s.at(last).hash)
	}
}

// owed is an item whose bytes a Save still needs from the backend.
type owed struct {
	save *Save
	item attune.Item
}

// owing returns the owed item, if any, whose bytes w will replace or delete.
func (s *segment) owing(w *kvadapter.Write) (o owed, ok bool) {
	if s.part == nil {
		return o, false
	}
	it, ok := s.part.owed[w.Key.Hash]
	return owed{s.part.save, it}, ok && (w.Delete || w.Record.Stamp.Version != it.Stored)
}

// rescued keeps rec, the backend's record, if it matches the owed item. The lock of s is held.
func (sv *Save) rescued(s *segment, key attune.Key, it attune.Item, rec kvadapter.Record) {
	if s.part == nil || s.part.save != sv {
		return
	}
	if sv.replica.wrote(&it, &rec) {
		it.Value = notNil(rec.Value)
		sv.put(saved{text: key.Text, item: it})
	} else {
		sv.lose(key.Hash, it)
	}
	delete(s.part.owed, key.Hash)
}
