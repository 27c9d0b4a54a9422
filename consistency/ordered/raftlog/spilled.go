package raftlog

import (
	"sort"
	"unsafe"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/internal/resource/spill"
)

// The oldest entries of a log may be in a temporary file. Their slots stay in memory, without the entries.

// runBytes is the size at which a run ends.
const runBytes = 256 << 10

// run is consecutive entries of one term in the temporary file.
type run struct {
	last, term uint64
	chunk      *spill.Chunk
}

// spilledThrough returns the index after which all entries are in memory.
func (m *memory) spilledThrough() uint64 {
	if len(m.runs) == 0 {
		return m.base
	}
	return m.runs[len(m.runs)-1].last
}

// runOf returns the run of a spilled entry.
func (m *memory) runOf(i uint64) run {
	return m.runs[sort.Search(len(m.runs), func(n int) bool { return m.runs[n].last >= i })]
}

// freeRuns frees the runs that have no entry after index.
func (m *memory) freeRuns(index uint64) {
	for len(m.runs) > 0 && m.runs[0].last <= index {
		m.runs[0].chunk.Free()
		m.runs = m.runs[1:]
	}
}

// readSpilled returns up to n entries from index lo on, as far as they are in one run. Entries that cannot be read
// count as compacted, so the follower that needs them gets a snapshot.
func (m *memory) readSpilled(lo uint64, n int) ([]*pb.Entry, error) {
	var all pb.Message
	data, err := m.runOf(lo).chunk.Read()
	if err != nil || proto.Unmarshal(data, &all) != nil {
		return nil, raft.ErrCompacted
	}
	ents := all.Entries[lo-all.Entries[0].GetIndex():]
	n = min(n, len(ents))
	return ents[:n:n], nil
}

// Spill moves the oldest entries that are in memory to file, about 256 KiB of them, and reports whether it has moved
// any. It moves none after index through, which must be applied: only followers can need spilled entries.
func (l *Log) Spill(file *spill.File, through uint64) bool {
	m := &l.memory
	before := m.spilledThrough()
	if before >= through || !file.Usable() {
		return false
	}
	var all pb.Message
	r := run{last: before, term: m.term(before + 1)}
	for r.last < through && m.term(r.last+1) == r.term && m.end(r.last)-m.end(before) < runBytes {
		r.last++
		all.Entries = append(all.Entries, m.at(r.last).entry)
	}
	data, _ := proto.MarshalOptions{}.MarshalAppend(l.scratch.Take(), &all) // entries have no field that could be invalid
	r.chunk = file.Put(data)
	l.scratch.Return(data)
	if r.chunk == nil {
		return false
	}
	for i := before + 1; i <= r.last; i++ {
		m.at(i).entry = nil
	}
	m.runs = append(m.runs, r)
	return true
}

// Resident is the part of [Log.Bytes] that is in memory.
func (l *Log) Resident() int64 {
	m := &l.memory
	spilled := m.spilledThrough()
	return int64(m.bytesAfter(spilled) + (spilled-m.base)*uint64(unsafe.Sizeof(slot{})))
}
