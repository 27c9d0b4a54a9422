package state

import (
	"encoding/binary"
	"iter"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/replica"
)

// A transfer lasts as long as a pass over the index, and no buffer holds all updates of that time. If they were dropped,
// each transfer would leave a gap that only another one can fill. So the overflow keeps what is needed to go on:
//
//   - At eventual the updates have taken effect, and their seqs suffice.
//   - At causal each has a stub: its dependencies, and its entry without the value, as a transfer would bring it.

// overflow has the held updates that did not fit their buffer.
type overflow struct {
	pieces map[uint64][]piece // by origin, in ascending order; no list is empty
	bytes  int                // of the pieces that are in memory
}

// Span is consecutive updates of an origin, including First and Last.
type Span struct{ First, Last uint64 }

// piece is a span, with at most a block of stubs.
type piece struct {
	Span
	firstStub uint64       // the seq of the first stub; those before First are obsolete
	stubs     []byte       // only appended to, as an install may be reading them
	chunk     *spill.Chunk // replaces stubs while they are in the temporary file
}

func (p *piece) bytes() int {
	if p.chunk != nil {
		return 0
	}
	return cost(len(p.stubs))
}

// readerAt returns a reader of the stubs from seq on.
func (p *piece) readerAt(seq uint64) wire.Reader {
	stubs := p.stubs
	if p.chunk != nil {
		stubs = spill.Must(p.chunk.Read())
	}
	r := wire.NewReader(stubs)
	var skipped wire.Decoded
	for range seq - p.firstStub {
		readStub(&r, &skipped)
	}
	return r
}

func appendStub(b []byte, u *wire.Decoded) []byte {
	c, isFlush := &u.Record.Change, u.Record.Kind == codec.KindFlush
	b = append(wire.AppendDeps(b, u.Deps), wire.Flag(isFlush))
	if isFlush {
		return binary.LittleEndian.AppendUint64(b, uint64(u.Record.Version))
	}
	// A delete or a touch keeps the text of its key, which an external backend needs.
	return wire.AppendEntry(b, &replica.Held{Key: c.Key, Item: c.Item, Mark: MarkOf(c)}, len(c.Item.Value) > 0)
}

// readStub reads what appendStub wrote into u.Deps and u.Record.
func readStub(r *wire.Reader, u *wire.Decoded) {
	u.Deps = r.Deps(u.Deps[:0])
	if isFlush := r.Flag(); isFlush {
		u.Record = codec.Record{Kind: codec.KindFlush, Version: attune.Version(r.U64())}
		return
	}
	c, _ := r.Entry()
	u.Record = codec.Record{Kind: codec.KindChange, Version: c.Item.Version, Change: c}
}

// search returns the position of the first piece of an origin that does not end before seq.
func (o *overflow) search(origin, seq uint64) int {
	pieces := o.pieces[origin]
	return sort.Search(len(pieces), func(i int) bool { return pieces[i].Last >= seq })
}

// find returns the piece that has an update, or nil. It is valid until o changes.
func (o *overflow) find(origin, seq uint64) *piece {
	pieces, i := o.pieces[origin], o.search(origin, seq)
	if i == len(pieces) || pieces[i].First > seq {
		return nil
	}
	return &pieces[i]
}

// add keeps an update that o does not have, and moves the piece before it to file if that is full. It reports false if
// more than limit bytes are in memory.
func (o *overflow) add(origin, seq uint64, stub []byte, limit int, file *spill.File) bool {
	if o.bytes > limit {
		return false
	}
	if p := o.find(origin, seq-1); p != nil && p.chunk == nil {
		if len(p.stubs)+len(stub) <= spill.BlockData {
			p.stubs = append(p.stubs, stub...)
			p.Last = seq
			o.bytes += len(stub)
			return true
		}
		if chunk := file.Put(p.stubs); chunk != nil {
			o.bytes -= p.bytes()
			p.stubs, p.chunk = nil, chunk
		}
	}
	p := piece{Span: Span{seq, seq}, firstStub: seq, stubs: slices.Clone(stub)}
	o.pieces[origin] = slices.Insert(o.pieces[origin], o.search(origin, seq), p)
	o.bytes += p.bytes()
	return true
}

// dropUpTo drops an origin's updates up to seq.
func (o *overflow) dropUpTo(origin, seq uint64) {
	pieces := o.pieces[origin]
	for ; len(pieces) > 0 && pieces[0].Last <= seq; pieces = pieces[1:] {
		o.bytes -= pieces[0].bytes()
		pieces[0].chunk.Free()
		pieces[0] = piece{}
	}
	if len(pieces) == 0 {
		delete(o.pieces, origin)
		return
	}
	pieces[0].First = max(pieces[0].First, seq+1)
	o.pieces[origin] = pieces
}

// count returns the number of an origin's updates.
func (o *overflow) count(origin uint64) (n int) {
	for _, p := range o.pieces[origin] {
		n += int(p.Last - p.First + 1)
	}
	return n
}

// peek decodes the first stub of p into u. It keeps the later ones in memory, ready for the next call.
func (o *overflow) peek(p *piece, u *wire.Decoded) {
	r := p.readerAt(p.First)
	o.bytes -= p.bytes()
	p.chunk.Free()
	*p = piece{Span: p.Span, firstStub: p.First, stubs: r.Rest}
	o.bytes += p.bytes()
	readStub(&r, u)
}

// records yields those of the stubs of a span that lies within one piece. Each is valid until the next.
func (o *overflow) records(origin uint64, of Span) iter.Seq[*codec.Record] {
	return func(yield func(*codec.Record) bool) {
		r := o.find(origin, of.First).readerAt(of.First)
		var u wire.Decoded
		for seq := of.First; seq <= of.Last; seq++ {
			readStub(&r, &u)
			if !yield(&u.Record) {
				return
			}
		}
	}
}

// holdInOverflow is hold for an update that does not fit the buffer.
func (s *State) holdInOverflow(u *wire.Decoded) bool {
	s.stub = s.stub[:0]
	if s.Causal {
		catchesUp := s.awaitsTransfer || !s.Synced || len(s.overflow.pieces) > 0
		if !catchesUp {
			return false // a retransmission brings the value, too
		}
		s.stub = appendStub(s.stub, u)
	}
	return s.overflow.add(u.Origin, u.Seq, s.stub, s.Aside, s.Replica.Spill())
}

// releaseOverflow advances p through one piece of the overflow, as far as dependencies are met, and reports whether p grew.
func (s *State) releaseOverflow(p *progress, now time.Duration) bool {
	s.overflow.dropUpTo(p.origin, p.seq)
	next := s.overflow.find(p.origin, p.seq+1)
	if next == nil {
		return false
	}
	before := p.seq
	if s.Causal {
		s.applyStubs(p.origin, next, now)
	} else {
		s.skipTo(wire.Dependency{Origin: p.origin, Seq: next.Last}, now)
	}
	if p.seq == before {
		return false
	}
	s.overflow.dropUpTo(p.origin, p.seq)
	s.queueVector([]wire.Dependency{{Origin: p.origin, Seq: p.seq}})
	s.fitBacklog()
	s.Wake()
	return true
}

// applyStubs applies the stubs of p until one lacks a dependency. Their corrections are left to correctSkipped, which has
// the values.
func (s *State) applyStubs(origin uint64, p *piece, now time.Duration) {
	var u wire.Decoded
	missed := false
	for ; p.First <= p.Last; p.First++ {
		s.overflow.peek(p, &u)
		if !s.Covers(u.Deps) {
			break
		}
		if u.Record.Kind == codec.KindChange {
			s.PreventRevival(s.changeOf(&u.Record), now)
		}
		if s.apply(&u.Record, now) {
			s.queueEntry(&u.Record.Change)
			s.noteIfValueless(&u.Record.Change)
		} else if u.Record.Kind == codec.KindChange && s.withinRun(&u.Record.Change) {
			missed = true
		}
		s.skipTo(wire.Dependency{Origin: origin, Seq: p.First}, now)
	}
	if missed { // a later correction could undo a command that has waited for the update
		s.correctSkipped(now)
	}
}

// withinRun reports whether conditional changes of this member have missed c.
func (s *State) withinRun(c *attune.Change) bool {
	current := s.Replica.Index.MarkOf(c.Key.Hash).Version()
	return s.notes.get(c.Key.Hash, current).base < c.Item.Version && c.Item.Version < current
}

// ContinueRelease applies some more updates of the overflow, and reports whether there were any. All at once could stop
// writes for seconds.
func (s *State) ContinueRelease(now time.Duration) (more bool) {
	return len(s.overflow.pieces) > 0 && !s.paused && s.release(now)
}

// DropOverflow frees the overflow. It is called after the last use of s.
func (s *State) DropOverflow() {
	for origin := range s.overflow.pieces {
		s.overflow.dropUpTo(origin, math.MaxUint64)
	}
}
