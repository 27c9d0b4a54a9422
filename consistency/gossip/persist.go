package gossip

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/replica"
)

// With a data directory, a member is the same origin after a restart, with all of its data. So
// changes made here are sent and acknowledged once they are in the journal, and digests
// acknowledge changes of other members once these are. Changes that arrive while the journal is
// written are written together.

const (
	// boundAhead is how far ahead of the clock the journal's bound on versions is set; it is
	// renewed when only boundLeft remains.
	boundAhead = 4 * time.Second
	boundLeft  = 2 * time.Second
)

// maxUnsaved is how many bytes beyond the ring's limit may wait for the journal, which
// a full backend can block, before updates of peers are dropped.
var maxUnsaved = 64 << 20

// Kinds of records in the journal.
const (
	recordUpdate byte = iota + 3 // and an update, its origin and seq given
	recordGC                     // and a version: the GC horizon
	recordFloor                  // and a version: the flush floor
	recordHeld                   // and a reconciled entry: see appendHeld
	recordVector                 // and dependencies: all are covered here
)

var (
	// errBound: the clock has passed the journal's bound; renew and retry.
	errBound = errors.New("this controller was stopped for some seconds; try again")
	errState = errors.New("the data directory was not written by this version of attune")
)

// persisted is the persistent half of a member.
type persisted struct {
	journal *journal.Journal
	limit   int64 // of the clock: see journal.Bound. Guarded by core.mu, as what follows
	// outdated is set if a peer has changes of this member that the journal lacks.
	outdated bool
	// safe is the position in the ring up to which everything is in the journal.
	safe uint64
	// extra are records that are not in the ring.
	extra []extra
	// behind are changes whose bytes go to a durable backend once journaled.
	behind []unsent

	buf  []byte // of persist alone, as ends, recs and seqs
	ends []int
	recs [][]byte
	// release sends the bytes of a change to a durable backend.
	release func(unsent)
	// drain waits until it has them.
	drain func(context.Context) error
	seqs  []dependency
}

// unsent is a change whose bytes wait for the journal.
type unsent struct {
	hash    attune.KeyHash
	version attune.Version
}

// extra is a record that belongs before the update at a position of the ring.
type extra struct {
	pos    uint64
	record []byte
}

// durable reports whether changes wait for the journal.
func (k *core) durable() bool { return k.disk.journal != nil }

// Bytes go to a durable backend only once their change is in the journal. Otherwise they
// could overwrite bytes that the index names after a crash, losing both the new change
// and the old bytes. A state may replace the journal once the backend has synced all
// bytes that the state names.

// logged reports whether backend writes wait for the journal.
func (k *core) logged() bool { return k.durable() && k.replica.Durable() }

// follow queues a change's bytes for the backend until it is journaled.
func (k *core) follow(c *attune.Change) {
	if k.replica.Enqueues(c) {
		k.disk.behind = append(k.disk.behind, unsent{c.Key.Hash, c.Item.Version})
		k.env.scheduleFlush()
	}
}

// sendable is the position in the ring before which changes may leave.
func (k *core) sendable() uint64 {
	if k.durable() {
		return k.disk.safe
	}
	return k.ring.next()
}

// note queues a journal record after the ring's current updates.
func (k *core) note(kind byte, fill func([]byte) []byte) {
	if k.durable() {
		k.disk.extra = append(k.disk.extra, extra{k.ring.next(), fill([]byte{kind})})
		k.env.scheduleFlush()
	}
}

// journalBehind reports whether the journal is so far behind that updates of peers are
// dropped. Retransmission or reconciliation recovers them.
func (k *core) journalBehind() bool {
	return k.durable() && k.ring.first >= k.ring.keep && k.ring.bytes > k.ring.limit+maxUnsaved
}

func (k *core) noteVersion(kind byte, v attune.Version) {
	k.note(kind, func(b []byte) []byte { return binary.LittleEndian.AppendUint64(b, uint64(v)) })
}

// noteHeld journals a change received by reconciliation.
func (k *core) noteHeld(c *attune.Change) {
	k.note(recordHeld, func(b []byte) []byte {
		return appendHeld(b, &replica.Held{Key: c.Key, Item: c.Item, Mark: markOf(c)}, false)
	})
}

// noteVector journals a version vector adopted by reconciliation.
func (k *core) noteVector(deps []dependency) {
	k.note(recordVector, func(b []byte) []byte { return appendDeps(b, deps) })
}

// collected sets and journals the agreed GC horizon.
func (k *core) collected(c attune.Version) {
	k.replica.SetCollected(c)
	k.noteVersion(recordGC, c)
}

// persist appends the pending records to the journal. It is called by one goroutine,
// which exits the process on an error.
func (k *core) persist() error {
	d := &k.disk
	k.mu.Lock()
	next := k.ring.next()
	d.buf, d.ends, d.recs, d.seqs = d.buf[:0], d.ends[:0], d.recs[:0], d.seqs[:0]
	if d.outdated {
		k.mu.Unlock()
		return d.journal.Outdated()
	}
	more := d.extra
	for pos := d.safe; ; pos++ {
		for ; len(more) > 0 && more[0].pos <= pos; more = more[1:] {
			d.buf = append(d.buf, more[0].record...)
			d.ends = append(d.ends, len(d.buf))
		}
		if pos == next {
			break
		}
		d.buf = appendUpdate(append(d.buf, recordUpdate), update{}, k.ring.at(pos))
		d.ends = append(d.ends, len(d.buf))
	}
	d.extra = nil
	behind := d.behind
	d.behind = nil
	for _, p := range k.vv {
		if p.reported != p.seq {
			d.seqs = append(d.seqs, dependency{p.origin, p.seq})
		}
	}
	k.mu.Unlock()
	from := 0
	for _, end := range d.ends {
		d.recs = append(d.recs, d.buf[from:end])
		from = end
	}
	if len(d.recs) > 0 {
		if err := d.journal.Append(d.recs); err != nil {
			return err
		}
	}
	if cap(d.buf) > 4<<20 {
		d.buf = nil
	}
	// Backpressure: a slow backend blocks this, and so local writes.
	for i := range behind {
		d.release(behind[i])
	}
	k.mu.Lock()
	d.safe, k.ring.keep = next, next
	for _, s := range d.seqs {
		k.report(k.reach(s.origin), s.seq)
	}
	k.acks.onDigest(k)
	for _, p := range k.near {
		if p.digestDue {
			p.digestDue = false
			k.digestTo(p.id, k.clock.mono())
		}
	}
	k.mu.Unlock()
	return nil
}

// beyond reports whether v exceeds the journal's bound: after a crash, the same key
// could get an older version.
func (k *core) beyond(v attune.Version) bool { return k.durable() && millis(v) > k.disk.limit }

// renew extends the clock's bound ahead of time.
func (k *core) renew() error {
	now := k.clock.now()
	k.mu.Lock()
	limit := k.disk.limit
	k.mu.Unlock()
	if limit-max(now, millis(attune.Version(k.clock.last.Load()<<nodeBits))) > boundLeft.Milliseconds() {
		return nil
	}
	limit = max(now, millis(attune.Version(k.clock.last.Load()<<nodeBits))) + boundAhead.Milliseconds()
	if err := k.disk.journal.SetBound(limit); err != nil {
		return err
	}
	k.mu.Lock()
	k.disk.limit = max(k.disk.limit, limit)
	k.mu.Unlock()
	return nil
}

// save writes a state if the journal has grown enough.
func (k *core) save(ctx context.Context) error {
	if !k.disk.journal.Outgrown() {
		return nil
	}
	return k.saveNow(ctx)
}

// saveNow writes a state.
func (k *core) saveNow(ctx context.Context) error {
	d := &k.disk
	k.mu.Lock()
	snapshot, err := k.replica.IndexSnapshot()
	if err != nil {
		k.mu.Unlock()
		return err
	}
	defer snapshot.Close()
	at := d.journal.Mark()
	head := k.stateHead()
	k.mu.Unlock()
	return d.journal.Checkpoint(at, func(w io.Writer) error {
		err := disk.WriteHead(w, head)
		if err == nil {
			err = snapshot.WriteState(ctx, w)
		}
		if err != nil {
			return err
		}
		// An item overwritten meanwhile was saved without its bytes: the newer write must be in
		// the journal before this state is valid.
		if err := k.journaled(ctx); err != nil || !k.logged() {
			return err
		}
		if err := d.drain(ctx); err != nil {
			return err
		}
		// For a key written meanwhile, the backend may have newer bytes than this state names.
		if err := k.journaled(ctx); err != nil {
			return err
		}
		return k.replica.Sync(ctx)
	})
}

// journaled waits until the ring's current updates are in the journal.
func (k *core) journaled(ctx context.Context) error {
	k.mu.Lock()
	next := k.ring.next()
	k.mu.Unlock()
	for {
		k.mu.Lock()
		safe := k.disk.safe
		k.mu.Unlock()
		if safe >= next {
			return nil
		}
		k.env.scheduleFlush()
		select {
		case <-time.After(batchDelay):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

const stateFormat = 1

// stateHead is the header of a state: everything but the replica.
func (k *core) stateHead() []byte {
	b := append([]byte(nil), stateFormat)
	b = binary.LittleEndian.AppendUint64(b, uint64(k.replica.Collected()))
	deps := make([]dependency, 0, len(k.vv))
	for _, p := range k.vv {
		deps = append(deps, dependency{p.origin, p.seq})
	}
	return appendDeps(b, deps)
}

// readStateHead reads what stateHead wrote.
func readStateHead(in *disk.StateReader) (horizon attune.Version, vector []dependency, err error) {
	head, err := disk.ReadHead(in, 64<<20)
	if err != nil {
		return 0, nil, err
	}
	r := reader{b: head}
	format, horizon, vector := r.u8(), attune.Version(r.u64()), r.vector()
	if format != stateFormat || !r.end() {
		return 0, nil, errState
	}
	return horizon, vector, nil
}

// load restores the state from the journal. It is called first.
func (k *core) load(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	d := &k.disk
	err := d.journal.LoadState(func(_ uint64, r *disk.StateReader) error {
		horizon, vector, err := readStateHead(r)
		if err != nil {
			return err
		}
		k.restoreVector(vector)
		k.replica.SetCollected(horizon)
		return k.replica.ReadState(ctx, r)
	})
	if err == nil {
		err = d.journal.Replay(k.replay)
	}
	if err != nil {
		return fmt.Errorf("data-dir: %w", err)
	}
	for _, p := range k.vv {
		k.report(p, p.seq)
	}
	d.safe, k.ring.keep = k.ring.next(), k.ring.next()
	d.extra = nil // already journaled
	k.indexLoaded()
	k.clock.observe(versionAt(d.journal.Bound() + 1))
	k.log.Info("loaded the state from disk", zap.Int("items", k.replica.Len()), zap.Uint64("changes", k.own.seq))
	return nil
}

// indexLoaded derives the sketch and the newest version from an index that was read from disk.
func (k *core) indexLoaded() {
	k.sketch = newSketch(k.replica)
	for i := range replica.Segments {
		k.replica.Each(i, func(h attune.KeyHash, m replica.Mark) {
			k.sketched(h, 0, m)
			k.newest = max(k.newest, m.Version())
		})
	}
}

// restoreVector advances the version vector by updates that are not in the ring.
func (k *core) restoreVector(vector []dependency) {
	for _, d := range vector {
		if p := k.reach(d.origin); d.seq > p.seq {
			k.advance(p, d.seq, 0)
			k.ring.dropped[d.origin] = d.seq
		}
	}
}

// journalRecord is a decoded record of the journal. Fields that its kind lacks are zero.
type journalRecord struct {
	kind       byte
	heldUpdate // of recordUpdate; of recordHeld and recordFloor only rec
	horizon    attune.Version
	vector     []dependency
}

func (j *journalRecord) decode(record []byte) error {
	r, ok := reader{b: bytes.Clone(record)}, true // the ring and the backend keep parts of it
	switch j.kind = r.u8(); j.kind {
	case recordUpdate:
		ok = r.next(&update{}, &j.heldUpdate)
	case recordHeld:
		j.rec.Change, ok = r.held()
		j.rec.Version = j.rec.Change.Item.Version
	case recordFloor:
		j.rec = codec.Record{Kind: codec.KindFlush, Version: attune.Version(r.u64())}
	case recordGC:
		j.horizon = attune.Version(r.u64())
	case recordVector:
		j.vector = r.vector()
	default:
		ok = false
	}
	if !ok || !r.end() {
		return errState
	}
	return nil
}

// replay applies a record of the journal.
func (k *core) replay(record []byte) error {
	var j journalRecord
	if err := j.decode(record); err != nil {
		return err
	}
	switch j.kind {
	case recordUpdate:
		k.apply(&j.rec, k.clock.mono())
		if p := k.reach(j.origin); j.seq > p.seq {
			k.advance(p, j.seq, 0)
			k.ring.add(j.update)
		}
	case recordHeld:
		k.apply(&j.rec, k.clock.mono())
	case recordFloor:
		k.raiseFloor(j.rec.Version)
	case recordGC:
		k.replica.SetCollected(j.horizon)
	case recordVector:
		k.restoreVector(j.vector)
	}
	return nil
}
