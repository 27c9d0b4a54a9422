package values

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

// Cache servers outlive a controller, and usually have executed all writes of its log. Sent again, old values would replace
// newer records, and make full servers evict. But the log may also have the only copy of a value. So the writes of a replay
// wait in the temporary file until the index is complete, and only those are sent that still matter.

const (
	// replayPiece is how many bytes of writes are moved to the temporary file together. If that has no room, up to
	// replayMemory bytes stay in memory, and all later writes are sent at once.
	replayPiece  = 256 << 10
	replayMemory = 4 << 20
	// replayPatience is how long the servers may delay the start. Values are then sent without a probe.
	replayPatience = 5 * time.Second
)

// ErrReplaying means that the store cannot tell yet which values it has: see [Store.BeginReplay].
var ErrReplaying = errors.New("the log is being replayed")

// replay holds the writes between BeginReplay and EndReplay.
type replay struct {
	file    *spill.File
	running atomic.Bool

	mu     sync.Mutex // guards writes; taken under the lock of a segment
	writes spill.Buffer
}

// hold reports whether it has taken a write.
func (r *replay) hold(w writebehind.Entry) bool {
	if !r.running.Load() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.writes.Tail) >= replayMemory {
		return false
	}
	r.writes.Tail = appendWrite(r.writes.Tail, w)
	if len(r.writes.Tail) >= replayPiece {
		r.writes.Spill(r.file)
	}
	return true
}

func (r *replay) take() (writes spill.Buffer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	writes, r.writes = r.writes, spill.Buffer{}
	return writes
}

// writeHead is the size of an encoded write without its key and value: 8 version, 8 version of the stamp, 4 length of the
// value, 1 length of the key, 1 whether it is a deletion.
const writeHead = 22

func appendWrite(b []byte, w writebehind.Entry) []byte {
	var deletes byte
	if w.Delete {
		deletes = 1
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(w.Version))
	b = binary.LittleEndian.AppendUint64(b, uint64(w.Record.Stamp.Version))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(w.Record.Value)))
	b = append(b, byte(len(w.Key.Text)), deletes)
	return append(append(b, w.Key.Text...), w.Record.Value...)
}

// cutWrite decodes what appendWrite has written in this process. Key and value are parts of b.
func (st *servers) cutWrite(b []byte) (w writebehind.Entry, rest []byte) {
	w.Version = attune.Version(binary.LittleEndian.Uint64(b))
	w.Record.Stamp = st.index.Stamp(attune.Version(binary.LittleEndian.Uint64(b[8:])))
	keyEnd := writeHead + int(b[20])
	end := keyEnd + int(binary.LittleEndian.Uint32(b[16:]))
	w.Delete = b[21] == 1
	w.Key.Text, w.Record.Value = b[writeHead:keyEnd], b[keyEnd:end]
	w.Key.Hash = st.Hash(w.Key.Text)
	return w, b[end:]
}

func (st *servers) BeginReplay()    { st.replay.running.Store(true) }
func (st *servers) Replaying() bool { return st.replay.running.Load() }

func (st *servers) EndReplay() {
	defer st.replay.running.Store(false)
	writes := st.replay.take()
	defer writes.Free()
	ctx, giveUp := context.WithTimeout(context.Background(), replayPatience)
	defer giveUp()
	for piece, err := range writes.Read() {
		if err != nil {
			st.log.Error("cannot read values of the log from the temporary file: those that the servers lack are fetched from peers", zap.Error(err))
			st.auditor.dropped.Store(true)
			continue
		}
		for recs := range slices.Chunk(st.siftWrites(piece), probeBatch) {
			if st.storeAbsent(ctx, recs) != nil {
				giveUp()
			}
		}
		st.queue.AwaitShort(ctx)
	}
}

// siftWrites queues the deletions of keys that have no item now, and returns the values that the index names.
func (st *servers) siftWrites(piece []byte) (named []Content) {
	for len(piece) > 0 {
		var w writebehind.Entry
		w, piece = st.cutWrite(piece)
		s := st.index.Segment(w.Key.Hash)
		s.Lock()
		e := st.index.Lookup(s, w.Key.Hash)
		hasItem, stored := e != nil && !e.Bare(), w.Record.Stamp.Version
		switch {
		case w.Delete && !hasItem:
			st.queue.Put(w, nil)
		case !w.Delete && hasItem && s.StoredOf(e) == stored && !st.Forgotten(e):
			named = append(named, Content{Key: w.Key, Stored: stored, Size: len(w.Record.Value), Value: w.Record.Value})
		}
		s.Unlock()
	}
	return named
}

// storeAbsent queues the values whose records a probe does not find. It returns the error of a probe that has failed.
func (st *servers) storeAbsent(ctx context.Context, recs []Content) (failed error) {
	for i, err := range st.probe(ctx, recs) {
		if err == nil {
			continue
		}
		if !errors.Is(err, kvadapter.ErrNotFound) {
			failed = err
		}
		rec := &recs[i]
		record := kvadapter.Record{Stamp: st.index.Stamp(rec.Stored), Value: bytes.Clone(rec.Value)} // the queue keeps a large one
		st.withEntry(rec, func(_ *index.Segment, e *index.Entry, _ uint32) {
			st.queue.Put(writebehind.Entry{Key: rec.Key, Version: e.Version(), Record: record}, nil)
		})
	}
	return failed
}

// awaitReplay returns after EndReplay, or when ctx ends. Before that, the index is older than the records.
func (st *servers) awaitReplay(ctx context.Context) {
	for st.Replaying() && ctx.Err() == nil {
		sleep.For(ctx, sweepPause)
	}
}
