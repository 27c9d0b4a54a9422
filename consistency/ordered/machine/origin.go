package machine

import (
	"cmp"
	"slices"
	"sync"

	"github.com/attunekv/attune"
)

// maxTerms is how many terms are kept. Lookups mostly concern the newest ones.
const maxTerms = 64

// terms maps versions to the leaders that issued them. Both terms and versions ascend in the log, and a term has one
// leader. So the newest version before a term's first entry separates the versions of that term from earlier ones.
type terms struct {
	newest uint64 // the last term passed to begin; only the Machine's goroutine uses it

	mu  sync.Mutex  // guards all: the Machine writes, watchers read
	all []termEntry // by term
}

// termEntry is a term and its leader.
type termEntry struct {
	term   uint64
	leader string         // "" if this member does not know it
	begun  bool           // an entry of this term was applied here
	after  attune.Version // all versions of this term are newer than this one
}

// of returns the entry of a term, which is created if needed. It is called
// under mu.
func (r *terms) of(term uint64) *termEntry {
	i, found := slices.BinarySearchFunc(r.all, term, func(x termEntry, term uint64) int { return cmp.Compare(x.term, term) })
	if !found {
		if len(r.all) == maxTerms && i == 0 {
			return new(termEntry) // older than all kept terms
		}
		if len(r.all) == maxTerms {
			r.all, i = slices.Delete(r.all, 0, 1), i-1
		}
		r.all = slices.Insert(r.all, i, termEntry{term: term})
	}
	return &r.all[i]
}

// led notes the leader of a term.
func (r *terms) led(term uint64, leader string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.of(term).leader = leader
}

// begin records that an entry of term follows the version after. Only the first call for a term has an effect.
func (r *terms) begin(term uint64, after attune.Version) {
	if term == r.newest {
		return
	}
	r.newest = term
	r.mu.Lock()
	defer r.mu.Unlock()
	if x := r.of(term); !x.begun {
		x.begun, x.after = true, after
	}
}

// origin is the name of the leader that issued a version, "" if that is unknown.
func (r *terms) origin(v attune.Version) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, x := range slices.Backward(r.all) {
		if x.begun && v > x.after {
			return x.leader
		}
	}
	return ""
}

// Origin is the name of the leader that issued a version; "" if unknown, as for entries from a time
// when this controller was down.
func (m *Machine) Origin(v attune.Version) string { return m.terms.origin(v) }

// NoteLeader notes the leader of a term for Origin. It reports whether the leader's name is known yet.
func (m *Machine) NoteLeader(term, id uint64) bool {
	name := m.State.Members[id]
	if name != "" {
		m.terms.led(term, name)
	}
	return name != ""
}
