package replica

import (
	"fmt"
	"io"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/spill"
)

// A replica and its Prepared may exceed the memory limit by 1/preparedExcess of it before it makes room.
const preparedExcess = 64

// Prepared is an index that was read and not installed yet. A replica that has fallen behind has most entries of that
// index already, and a second copy of them would take up to half of its memory. So a Prepared shares those with the
// replica, by copy-on-write.
type Prepared struct {
	replica *Replica
	// The lock of each segment of the replica guards the same segment of these two.
	own    index          // the entries that differ from those of the replica
	shared [segments]view // the other entries are pending here
	// spilled has the entries that were moved from own to the temporary file. The totals of own include them.
	spilled  [segments]*spill.Chunk
	resident int // how many entries of the snapshot are in own
	encoded  []byte

	entries  uint64         // how many were read
	newest   attune.Version // of those
	complete int            // the segments below this one were read
}

// Prepare is the slow part of Install, and changes no entry. The caller must pass the result to Swap, or Close it.
//
// The replica may have no room for the entries that differ. Over an external backend they then go to the temporary
// file. A backend in this process frees bytes that the snapshot has superseded: reading these returns [ErrGone], even
// if Prepare fails.
func (r *Replica) Prepare(rd io.Reader) (*Prepared, error) {
	in := r.prepared()
	if err := in.read(rd); err != nil {
		in.Close()
		return nil, fmt.Errorf("index of a snapshot: %w", err)
	}
	return in, nil
}

func (r *Replica) prepared() *Prepared {
	in := &Prepared{replica: r}
	in.own.init(r.seed, r.gen, r.tombs)
	in.own.cost = r.cost
	unshare := func(s *segment, e *entry) { in.keep(new(s.flatten(e))) }
	r.openEmptyViews(&in.shared, unshare)
	return in
}

// Close discards an index that is not installed. After Swap it does nothing.
func (in *Prepared) Close() {
	in.replica.closeViews(&in.shared)
	for _, chunk := range in.spilled {
		chunk.Free()
	}
}

// add adds an entry of the snapshot. It does not count as used after now: if a peer's clock is ahead, its items would
// always be evicted last.
func (in *Prepared) add(flat *flatEntry, now uint64) error {
	number := int(flat.hash[0] >> 56)
	for ; in.complete < number; in.complete++ {
		in.makeRoom(in.complete)
	}
	if in.spilled[number] != nil {
		return fmt.Errorf("%w: the entry of hash %x is out of order", ErrCorrupt, flat.hash)
	}
	s, shared := &in.replica.segs[number], &in.shared[number]
	s.mu.Lock()
	defer s.mu.Unlock()
	e, at := s.find(flat.hash)
	if kept, _ := in.own.segs[number].find(flat.hash); kept != nil || (e != nil && shared.pending(at)) {
		return fmt.Errorf("%w: two entries of hash %x", ErrCorrupt, flat.hash)
	}
	in.entries++
	in.newest = max(in.newest, flat.version)
	used := min(flat.usedAt(), now)
	same := e != nil && !e.bare() && s.flatten(e).replicated() == flat.replicated()
	if same && shared.include(at) {
		e.use(max(e.usedAt(), used))
	} else {
		in.keep(flat).use(used)
		in.resident++
	}
	return nil
}

// keep adds an entry that is not shared.
func (in *Prepared) keep(flat *flatEntry) *entry {
	s := in.own.segment(flat.hash)
	e := s.insertFlat(flat)
	if e.rule() {
		in.own.rules.put(e, flat.flags)
	}
	in.own.count(s, e, 1)
	return e
}

// heir returns the entry that replaces e, an entry of s that is not shared, if both name the same bytes. Otherwise it
// returns nil.
func (in *Prepared) heir(s *segment, e *entry) *entry {
	own := in.own.segment(e.hash)
	if next, _ := own.find(e.hash); next != nil && !next.bare() && own.storedOf(next) == s.storedOf(e) {
		return next
	}
	return nil
}

// makeRoom frees memory of a segment, if memory is short. The snapshot's part of that segment must have been read.
func (in *Prepared) makeRoom(number int) {
	r := in.replica
	limit := r.full.Load()
	needed := r.Usage() + int64(in.resident)*indexOverhead
	switch {
	case limit == 0 || r.Len() == 0 || needed <= limit+limit/preparedExcess:
	case r.memory == nil:
		in.spill(number)
	default:
		in.freeSuperseded(number)
	}
}

// spill moves the entries of a segment of own to the temporary file.
func (in *Prepared) spill(number int) {
	s, own := &in.replica.segs[number], &in.own.segs[number]
	if !in.replica.Spill().Usable() {
		return
	}
	s.mu.Lock()
	n := own.n
	in.encoded = slices.Grow(in.encoded[:0], int(n)*entryLen)[:int(n)*entryLen]
	for i := range n {
		flat := own.flatten(own.at(i))
		flat.encode((*[entryLen]byte)(in.encoded[i*entryLen:]))
	}
	s.mu.Unlock()
	chunk := in.replica.Spill().Put(in.encoded)
	s.mu.Lock()
	defer s.mu.Unlock()
	if chunk == nil || own.n != n { // a change of the replica may have added an entry
		chunk.Free()
		return
	}
	*own = segment{table: newTable(0), counters: own.counters}
	in.spilled[number] = chunk
	in.resident -= int(n)
}

// unspill adds the spilled entries of a segment to the replica, whose gate is closed.
func (in *Prepared) unspill(number int) {
	chunk, s := in.spilled[number], &in.replica.segs[number]
	if chunk == nil {
		return
	}
	defer chunk.Free()
	for encoded := range slices.Chunk(spill.Must(chunk.Read()), entryLen) {
		var flat flatEntry
		_ = flat.decode((*[entryLen]byte)(encoded), in.own.tombs) // it was valid when it was read
		s.insertFlat(&flat)
	}
	in.replica.account(s)
}

// freeSuperseded frees the records of a segment that Swap would free.
func (in *Prepared) freeSuperseded(number int) {
	r := in.replica
	defer r.compactAll()
	free := func(s *segment, e *entry, i uint32) {
		// An entry may also differ because the replica has overtaken the snapshot meanwhile.
		superseded := !in.shared[number].pending(i) && e.version < in.newest
		if superseded && e.record != 0 && in.heir(s, e) == nil {
			s.beforeChange(i)
			r.release(e)
		}
	}
	for p := (&pass{segment: uint32(number)}); int(p.segment) == number; {
		r.walk(p, walkChunk, free)
	}
}

// Swap completes Install, and may be called only once for each Prepared. It takes time for each entry that differs,
// unless the replica is empty, and calls that need an entry wait meanwhile.
func (r *Replica) Swap(in *Prepared) { r.swap(in, r.closeGate()) }

// BeginSwap is Swap in two parts. It returns at once, and no later call sees the old entries. Some goroutine must then
// call finish, once.
func (r *Replica) BeginSwap(in *Prepared) (finish func()) {
	g := r.closeGate()
	return func() { r.swap(in, g) }
}

func (r *Replica) swap(in *Prepared, g *gate) {
	if sv := r.save.Load(); sv != nil {
		sv.fail(ErrSaveReplaced)
	}
	for i := range r.segs {
		in.removeUnshared(i)
		r.takeEntries(&r.segs[i], &in.own.segs[i])
		in.unspill(i)
	}
	r.rules.replace(&in.own.rules.ruleSet, in.own.Floor())
	r.floor.Store(in.own.floor.Load())
	r.items.Add(in.own.items.Load())
	r.backendUsage.Add(in.own.backendUsage.Load())
	if r.servers != nil {
		r.withoutValues.Add(in.own.items.Load())
	}
	r.bare.Add(in.own.bare.Load())
	r.expiring.Add(in.own.expiring.Load())
	lower(&r.soonest, in.own.soonest.Load())
	r.openGate(g)
	r.compactAll()
	r.watchers.lose()
	r.cleaner.indexReplaced()
	r.use.nearlyFull.Store(false) // the new entries have no use counts: request them from peers again
	r.checkFull()
}

// removeUnshared removes the entries that are not shared from a segment of the replica, whose gate is closed.
func (in *Prepared) removeUnshared(number int) {
	s, shared := &in.replica.segs[number], &in.shared[number]
	defer s.close(shared)
	for i := s.n; i > 0; { // downwards, as the last entry takes the place of a removed one
		if shared.allPendingBelow(i) {
			i -= 64
			continue
		}
		i--
		if shared.pending(i) {
			continue
		}
		if e := s.at(i); e.record != 0 {
			if heir := in.heir(s, e); heir != nil {
				s.beforeChange(i)
				heir.record, e.record = e.record, 0
			}
		}
		in.replica.remove(s, i)
	}
}

// takeEntries moves all entries of from to s, which has none of their keys. Of the totals it updates only the bytes.
func (x *index) takeEntries(s, from *segment) {
	if s.n == 0 {
		s.table, s.pages, s.few, s.origins, s.n = from.table, from.pages, from.few, from.origins, from.n
		s.rehashing = from.rehashing
	} else {
		for i := range from.n {
			moved := from.at(i)
			e := s.insert(moved.hash)
			*e = *moved
			if moved.hasOrigin() {
				e.sized &^= sizedOrigin
				s.setOrigin(e, from.originOf(moved))
			}
		}
	}
	s.bytes += from.bytes
	x.account(s)
	*from = segment{} // the collector can free it while the next segments grow
}
