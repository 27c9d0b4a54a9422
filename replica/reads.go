package replica

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/policy"
)

// Any replica may decide an eviction for all replicas, so each needs the reads of its peers. Two formats carry
// them, in little endian. A key is sent as key64 returns it.
//
//	reads, as they happen:   8 key
//	the use of all items:    8 key  4 idle milliseconds  1 uses
//
// The use of all items begins with the history of writes, in records of the same length. Releases without a least age
// ignore them, as they ignore any unknown key.
//
//	a span of the history:   8 turnovers, as a float  4 in how many milliseconds  1 spanTag
const (
	readLen = 8
	useLen  = 8 + 4 + 1
	spanTag = 0xff

	// maxReadLog bounds the reads that wait to be taken, in bytes. Further reads are dropped; such an item is
	// reported again if it is read in a later round.
	maxReadLog = 512 << 10
)

// readLog holds the counted reads that peers do not have yet. Its lock is taken after that of a segment.
type readLog struct {
	enabled atomic.Bool
	added   chan struct{} // signals that keys is not empty

	mu   sync.Mutex
	keys []byte
}

func (l *readLog) add(h attune.KeyHash) {
	if !l.enabled.Load() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.keys) == 0 {
		wake(l.added)
	}
	if len(l.keys) < maxReadLog {
		l.keys = le.AppendUint64(l.keys, key64(h))
	}
}

// LogReads makes the replica collect reads for its peers while it is nearly full. The returned channel signals that
// TakeReads has reads to return.
func (r *Replica) LogReads() <-chan struct{} {
	r.reads.enabled.Store(true)
	return r.reads.added
}

// TakeReads returns the reads since the last call, for the MergeReads of peers. The caller may keep them.
func (r *Replica) TakeReads() []byte {
	l := &r.reads
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := append([]byte(nil), l.keys...)
	l.keys = l.keys[:0]
	return taken
}

// MergeReads counts the reads of a peer as uses. It ignores unknown keys.
func (r *Replica) MergeReads(reads []byte) {
	now := r.now()
	for ; len(reads) >= readLen; reads = reads[readLen:] {
		r.withItem(le.Uint64(reads), func(e *entry) { r.use.note(e, now) })
	}
}

// withItem calls fn with the entry whose key64 is key, if that entry has bytes.
func (x *index) withItem(key uint64, fn func(e *entry)) {
	s := &x.segs[key>>56]
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.candidates(key) {
		if e := s.at(i); key64(e.hash) == key && !e.bare() {
			fn(e)
			return
		}
	}
}

// Filled returns a channel that signals that the replica has become nearly full, or has installed a nearly full
// index. The replica has missed the earlier reads of its peers, and needs the output of their WriteUse.
func (r *Replica) Filled() <-chan struct{} { return r.use.filled }

// WriteUse writes how often and how recently the items were used. Errors: w's.
func (r *Replica) WriteUse(w io.Writer) error {
	var b []byte
	for _, span := range r.use.history.Spans(r.content()) {
		b = appendUse(b, math.Float64bits(span.Turnovers), span.Since, r.now(), spanTag)
	}
	for p := new(pass); p.segment < segments; {
		now := r.now()
		r.walk(p, walkChunk, func(_ *segment, e *entry, _ uint32) {
			if !e.bare() {
				b = appendUse(b, key64(e.hash), e.usedAt(), now, byte(e.uses()))
			}
		})
		if _, err := w.Write(b); err != nil {
			return err
		}
		b = b[:0]
	}
	return nil
}

// appendUse appends a record of WriteUse.
func appendUse(b []byte, key, at, now uint64, uses byte) []byte {
	b = le.AppendUint64(b, key)
	b = le.AppendUint32(b, uint32(min(now-min(at, now), math.MaxUint32)))
	return append(b, uses)
}

// MergeUse reads what WriteUse wrote on a peer. Each item keeps the higher use count, and the later time of use.
// Errors: rd's; [io.ErrUnexpectedEOF] if it ends within a record.
func (r *Replica) MergeUse(rd io.Reader) error {
	src := bufio.NewReader(rd)
	var b [useLen]byte
	for {
		_, err := io.ReadFull(src, b[:])
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("use of items: %w", err)
		}
		now := r.now()
		used := now - min(uint64(le.Uint32(b[8:])), now)
		if b[12] == spanTag {
			r.use.history.Extend(policy.Span{Since: used, Turnovers: math.Float64frombits(le.Uint64(b[:]))}, r.content())
			continue
		}
		r.withItem(le.Uint64(b[:]), func(e *entry) {
			// Where the item was never used, its time of use may merely be the time of a state transfer.
			switch usedHere, usedThere := e.uses() > 0, b[12] > 0; {
			case usedHere && usedThere:
				e.use(max(e.usedAt(), used))
			case usedThere:
				e.use(used)
			case !usedHere:
				e.use(min(e.usedAt(), used))
			}
			e.setUses(max(e.uses(), int(b[12])))
		})
	}
}
