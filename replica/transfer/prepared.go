package transfer

import (
	"fmt"
	"io"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
)

// A replica and its Prepared may exceed the memory limit by 1/preparedExcess of it before it makes room.
const preparedExcess = 64

// Prepared is an index that was read and not installed yet. A replica that has fallen behind has most entries of that
// index already, and a second copy of them would take up to half of its memory. So a Prepared shares those with the
// replica, by copy-on-write.
type Prepared struct {
	t *Transfer
	// The lock of each segment of the replica guards the same segment of these two.
	own    index.Index                // the entries that differ from those of the replica
	shared [index.Segments]index.View // the other entries are pending here
	// spilled has the entries that were moved from own to the temporary file. The totals of own include them.
	spilled  [index.Segments]*spill.Chunk
	resident int // how many entries of the snapshot are in own
	encoded  []byte

	entries  uint64         // how many were read
	newest   attune.Version // of those
	complete int            // the segments below this one were read

	local bool // the index is that of this replica's saved state, so a disk has its values
}

// Prepare is the slow part of Install, and changes no entry. The caller must pass the result to Swap, or Close it.
//
// The replica may have no room for the entries that differ. Over an external backend they then go to the temporary
// file. A backend in this process frees bytes that the snapshot has superseded: these are missing from then on, even
// if Prepare fails.
func (t *Transfer) Prepare(rd io.Reader) (*Prepared, error) {
	in := t.prepared()
	if err := in.read(rd); err != nil {
		in.Close()
		return nil, fmt.Errorf("index of a snapshot: %w", err)
	}
	return in, nil
}

func (t *Transfer) prepared() *Prepared {
	in := &Prepared{t: t}
	in.own.InitLike(t.index)
	unshare := func(s *index.Segment, e *index.Entry) { in.own.AddFlat(new(s.Flatten(e))) }
	t.index.OpenEmptyViews(&in.shared, unshare)
	return in
}

// Close discards an index that is not installed. After Swap it does nothing.
func (in *Prepared) Close() {
	in.t.index.CloseViews(&in.shared)
	for _, chunk := range in.spilled {
		chunk.Free()
	}
}

// add adds an entry of the snapshot. It does not count as used after now: if a peer's clock is ahead, its items would
// always be evicted last.
func (in *Prepared) add(flat *index.FlatEntry, now uint64) error {
	number := int(flat.Hash[0] >> 56)
	for ; in.complete < number; in.complete++ {
		in.makeRoom(in.complete)
	}
	if in.spilled[number] != nil {
		return fmt.Errorf("%w: the entry of hash %x is out of order", index.ErrCorrupt, flat.Hash)
	}
	s, shared := in.t.index.SegmentAt(number), &in.shared[number]
	s.Lock()
	defer s.Unlock()
	e, at := s.Find(flat.Hash)
	if kept, _ := in.own.SegmentAt(number).Find(flat.Hash); kept != nil || (e != nil && shared.Pending(at)) {
		return fmt.Errorf("%w: two entries of hash %x", index.ErrCorrupt, flat.Hash)
	}
	in.entries++
	in.newest = max(in.newest, flat.Version)
	used := min(flat.UsedAt(), now)
	same := e != nil && !e.Bare() && s.Flatten(e).Replicated() == flat.Replicated()
	if same && shared.Include(at) {
		e.Use(max(e.UsedAt(), used))
	} else {
		in.own.AddFlat(flat).Use(used)
		in.resident++
	}
	return nil
}

// heir returns the entry that replaces e, an entry of s that is not shared, if both name the same bytes. Otherwise it
// returns nil.
func (in *Prepared) heir(s *index.Segment, e *index.Entry) *index.Entry {
	own := in.own.Segment(e.Hash())
	if next, _ := own.Find(e.Hash()); next != nil && !next.Bare() && own.StoredOf(next) == s.StoredOf(e) {
		return next
	}
	return nil
}

// makeRoom frees memory of a segment, if memory is short. The snapshot's part of that segment must have been read.
func (in *Prepared) makeRoom(number int) {
	t := in.t
	limit := t.room.Own()
	needed := t.room.Usage() + int64(in.resident)*index.Overhead
	switch {
	case limit == 0 || t.index.Len() == 0 || needed <= limit+limit/preparedExcess:
	case !t.room.CountsValues():
		in.spill(number)
	default:
		in.freeSuperseded(number)
	}
}

// spill moves the entries of a segment of own to the temporary file.
func (in *Prepared) spill(number int) {
	s, own := in.t.index.SegmentAt(number), in.own.SegmentAt(number)
	if !in.t.budget.Spill.Usable() {
		return
	}
	s.Lock()
	n := own.Len()
	in.encoded = slices.Grow(in.encoded[:0], int(n)*index.FlatLen)[:int(n)*index.FlatLen]
	for i := range n {
		flat := own.Flatten(own.At(i))
		flat.Encode((*[index.FlatLen]byte)(in.encoded[i*index.FlatLen:]))
	}
	s.Unlock()
	chunk := in.t.budget.Spill.Put(in.encoded)
	s.Lock()
	defer s.Unlock()
	if chunk == nil || own.Len() != n { // a change of the replica may have added an entry
		chunk.Free()
		return
	}
	own.DropEntries()
	in.spilled[number] = chunk
	in.resident -= int(n)
}

// unspill adds the spilled entries of a segment to the replica, whose gate is closed.
func (in *Prepared) unspill(number int) {
	chunk, s := in.spilled[number], in.t.index.SegmentAt(number)
	if chunk == nil {
		return
	}
	defer chunk.Free()
	for encoded := range slices.Chunk(spill.Must(chunk.Read()), index.FlatLen) {
		var flat index.FlatEntry
		_ = flat.Decode((*[index.FlatLen]byte)(encoded), in.own.KeepsTombstones()) // it was valid when it was read
		in.markMissing(s.InsertFlat(&flat))
	}
	in.t.index.Account(s)
}

// freeSuperseded frees the records of a segment that Swap would free.
func (in *Prepared) freeSuperseded(number int) {
	t := in.t
	defer t.values.CompactAll()
	free := func(s *index.Segment, e *index.Entry, i uint32) {
		// An entry may also differ because the replica has overtaken the snapshot meanwhile.
		superseded := !in.shared[number].Pending(i) && e.Version() < in.newest
		if superseded && values.HasState(e) && in.heir(s, e) == nil {
			s.BeforeChange(i)
			t.values.Release(e)
		}
	}
	var p index.Pass
	for p.Seek(number); p.Segment() == number; {
		t.index.Walk(&p, index.WalkChunk, free)
	}
}

// Swap completes Install, and may be called only once for each Prepared. It takes time for each entry that differs,
// and calls that need an entry wait meanwhile.
func (t *Transfer) Swap(in *Prepared) { t.swap(in, t.index.CloseGate()) }

// BeginSwap is Swap in two parts. It returns at once, and no later call sees the old entries. Some goroutine must then
// call finish, once.
func (t *Transfer) BeginSwap(in *Prepared) (finish func()) {
	g := t.index.CloseGate()
	return func() { t.swap(in, g) }
}

func (t *Transfer) swap(in *Prepared, g *index.Gate) {
	if sv := t.save.Load(); sv != nil {
		sv.fail(ErrSaveReplaced)
	}
	for i := range index.Segments {
		own := in.own.SegmentAt(i)
		for at := range own.Len() {
			in.markMissing(own.At(at))
		}
		in.removeUnshared(i)
		t.index.ForgetRemovals(t.index.SegmentAt(i))
		t.index.TakeEntries(t.index.SegmentAt(i), own)
		in.unspill(i)
	}
	t.index.TakeTotals(&in.own)
	t.values.Installed(in.own.Items())
	t.index.OpenGate(g)
	t.values.CompactAll()
	t.replaced()
}

// markMissing notes that an entry which differs from the replica's has come without its value.
func (in *Prepared) markMissing(e *index.Entry) {
	if !in.local {
		in.t.values.MarkMissing(e)
	}
}

// removeUnshared removes the entries that are not shared from a segment of the replica, whose gate is closed.
func (in *Prepared) removeUnshared(number int) {
	s, shared := in.t.index.SegmentAt(number), &in.shared[number]
	defer s.Close(shared)
	for i := s.Len(); i > 0; { // downwards, as the last entry takes the place of a removed one
		if shared.AllPendingBelow(i) {
			i -= 64
			continue
		}
		i--
		if shared.Pending(i) {
			continue
		}
		s.BeforeChange(i) // an open view may have to copy the entry
		e := s.At(i)
		if values.HasState(e) {
			if heir := in.heir(s, e); heir != nil {
				values.Inherit(heir, e)
			}
		}
		in.t.values.Release(e)
		in.t.index.Remove(s, i)
	}
}
