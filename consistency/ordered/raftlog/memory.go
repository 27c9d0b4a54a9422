package raftlog

import (
	"fmt"
	"sort"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// blockLen is the number of entries in a block, which then takes 4 KiB.
const blockLen = 256

// entryOverhead is the approximate memory of an entry besides its encoded length, in bytes.
const entryOverhead = 150

// slot is one entry.
type slot struct {
	entry *pb.Entry // nil if it is spilled
	end   uint64    // bytes of all entries through this one, since the last reset
}

type block [blockLen]slot

// memory is the log as Raft reads it: the entries after base. They are stored in blocks, so that a change at either
// end never moves the other entries. Callers receive copies of the pointers, as a slot may be cleared or reused
// meanwhile.
type memory struct {
	base     uint64 // index of the newest entry that is not in memory; 0 before the first entry
	baseTerm uint64
	baseEnd  uint64 // slot.end of the entry at base
	last     uint64 // index of the newest entry; base if the log is empty
	// If newestFrom is not 0, the entries from that index on have the term newestTerm. This caches the term that Raft
	// asks for constantly.
	newestFrom, newestTerm uint64

	blocks []*block
	start  uint64 // index of the first slot of blocks[0]; at most base+1
	runs   []run  // the spilled entries, oldest first
}

// reset empties the log, which then continues after the entry with the given index and term.
func (m *memory) reset(index, term uint64) {
	m.freeRuns(m.last)
	*m = memory{base: index, baseTerm: term, last: index, start: index + 1}
}

// at returns the slot of entry i, which must be in memory.
func (m *memory) at(i uint64) *slot {
	p := i - m.start
	return &m.blocks[p/blockLen][p%blockLen]
}

// end returns slot.end of entry i, which must be in memory or at base.
func (m *memory) end(i uint64) uint64 {
	if i == m.base {
		return m.baseEnd
	}
	return m.at(i).end
}

// bytesAfter returns the memory used by the entries after entry i, which must be in memory or at base.
func (m *memory) bytesAfter(i uint64) uint64 {
	return m.end(m.last) - m.end(i) + (m.last-i)*entryOverhead
}

// term returns the term of entry i, which must be in memory or at base.
func (m *memory) term(i uint64) uint64 {
	switch {
	case i == m.base:
		return m.baseTerm
	case m.newestFrom != 0 && i >= m.newestFrom:
		return m.newestTerm
	case i <= m.spilledThrough():
		return m.runOf(i).term
	}
	return m.at(i).entry.GetTerm()
}

// put drops the entries from the index of ents[0] on, and appends ents. They must be consecutive, and leave no gap.
func (m *memory) put(ents []*pb.Entry) {
	if len(ents) == 0 {
		return
	}
	m.truncate(ents[0].GetIndex())
	end := m.end(m.last)
	for _, e := range ents {
		p := m.last + 1 - m.start
		if p/blockLen == uint64(len(m.blocks)) {
			m.blocks = append(m.blocks, new(block))
		}
		end += entrySize(e)
		m.blocks[p/blockLen][p%blockLen] = slot{e, end}
		m.last++
		if m.newestFrom == 0 || m.newestFrom >= m.last || e.GetTerm() != m.newestTerm {
			m.newestFrom, m.newestTerm = m.last, e.GetTerm()
		}
	}
}

// truncate drops the entries from index on.
func (m *memory) truncate(index uint64) {
	for ; m.last >= index; m.last-- {
		*m.at(m.last) = slot{}
	}
	used := int((m.last + 1 - m.start + blockLen - 1) / blockLen)
	for len(m.blocks) > used {
		m.blocks[len(m.blocks)-1] = nil
		m.blocks = m.blocks[:len(m.blocks)-1]
	}
}

// compact drops the entries up to and including index to, which must be in memory.
func (m *memory) compact(to uint64) {
	m.baseTerm, m.baseEnd = m.term(to), m.end(to)
	m.freeRuns(to)
	for m.base < to {
		m.base++
		*m.at(m.base) = slot{}
		if m.base-m.start == blockLen-1 {
			m.blocks[0] = nil
			m.blocks, m.start = m.blocks[1:], m.start+blockLen
		}
	}
}

// entrySize is the length of e as Raft counts it: encoded as a protocol buffer.
// [proto.Size] is the same and an order of magnitude slower.
func entrySize(e *pb.Entry) uint64 {
	n := 0
	if e.Type != nil {
		n += 1 + uvarintLen(uint64(*e.Type))
	}
	if e.Term != nil {
		n += 1 + uvarintLen(*e.Term)
	}
	if e.Index != nil {
		n += 1 + uvarintLen(*e.Index)
	}
	if e.Data != nil {
		n += 1 + uvarintLen(uint64(len(e.Data))) + len(e.Data)
	}
	return uint64(n)
}

func uvarintLen(x uint64) int {
	n := 1
	for ; x >= 0x80; x >>= 7 {
		n++
	}
	return n
}

// InitialState returns the saved hard state and the members. The members are those passed to [Log.SetConfState] or
// [Log.Install], or else those in the state file that Open found.
func (l *Log) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return l.hard.state(), pb.EnsureConfState(l.conf), nil
}

// Entries returns the entries in [lo, hi), limited to maxSize bytes, but at least one. It returns [raft.ErrCompacted]
// if some were compacted, and [raft.ErrUnavailable] if some are not in the log yet. Of spilled entries it
// may return fewer than would fit.
func (l *Log) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	m := &l.memory
	if lo <= m.base {
		return nil, raft.ErrCompacted
	}
	if hi > m.last+1 || lo >= hi {
		return nil, raft.ErrUnavailable
	}
	before := m.end(lo - 1)
	n := 1 + sort.Search(int(hi-lo-1), func(i int) bool { return m.end(lo+1+uint64(i))-before > maxSize })
	if lo <= m.spilledThrough() {
		return m.readSpilled(lo, n)
	}
	ents := make([]*pb.Entry, n)
	for i := range ents {
		ents[i] = m.at(lo + uint64(i)).entry
	}
	return ents, nil
}

// Term returns the term of entry i, which may also be the entry before [Log.FirstIndex]. It fails like Entries.
func (l *Log) Term(i uint64) (uint64, error) {
	switch m := &l.memory; {
	case i < m.base:
		return 0, raft.ErrCompacted
	case i > m.last:
		return 0, raft.ErrUnavailable
	default:
		return m.term(i), nil
	}
}

// FirstIndex returns the index of the oldest entry in memory or, if there is none, of the next entry. It never fails.
func (l *Log) FirstIndex() (uint64, error) { return l.memory.base + 1, nil }

// LastIndex is the index of the newest entry. It never fails.
func (l *Log) LastIndex() (uint64, error) { return l.memory.last, nil }

// Snapshot calls the function passed to [Log.OnSnapshot]. Until one is set, it returns
// [raft.ErrSnapshotTemporarilyUnavailable].
func (l *Log) Snapshot() (*pb.Snapshot, error) {
	if l.snapshot == nil {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return l.snapshot()
}

// OnSnapshot sets the function that [Log.Snapshot] calls. Raft calls it, on its goroutine, when a follower needs
// compacted entries.
func (l *Log) OnSnapshot(snapshot func() (*pb.Snapshot, error)) { l.snapshot = snapshot }

// SetConfState sets the members that [Log.InitialState] returns, and retains cs. It writes nothing: on disk the
// members are part of a state, from which a restart continues.
func (l *Log) SetConfState(cs *pb.ConfState) { l.conf = cs }

// Bytes is the memory that the entries take, or would take if none were spilled.
func (l *Log) Bytes() int64 { return int64(l.memory.bytesAfter(l.memory.base)) }

// IndexFor returns the index to pass to [Log.Compact] so that at most budget bytes remain, as Bytes
// counts: the smallest such index, at least FirstIndex-1.
func (l *Log) IndexFor(budget int64) uint64 {
	m := &l.memory
	return m.base + uint64(sort.Search(int(m.last-m.base), func(i int) bool {
		return m.bytesAfter(m.base+uint64(i)) <= uint64(max(budget, 0))
	}))
}

// Compact drops the entries through index to from memory. [Log.Term] of to stays known. An index
// that is compacted already is ignored; one beyond the last would leave a gap, and panics. The cost
// is linear in the dropped entries.
func (l *Log) Compact(to uint64) {
	if to > l.memory.last {
		panic(fmt.Sprintf("raftlog: compact to %d, behind the last entry %d", to, l.memory.last))
	}
	if to > l.memory.base {
		l.memory.compact(to)
	}
}
