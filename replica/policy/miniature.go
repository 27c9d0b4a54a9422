package policy

import (
	"slices"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Miniature is a cache without values that evicts as a [Policy] does, for simulations with a sample of the keys.
// The caller gives its keys small numbers, and passes the time in unix milliseconds. The zero value has a limit of
// 0, and stores nothing. It is used by one goroutine at a time.
type Miniature struct {
	policy      Eviction
	limit, used int64 // bytes

	entries   []index.Entry // dense; an entry's size is the item's whole memory, the second word of its hash the key's number
	positions []int32       // by the number of a key: its position in entries plus 1, or 0
	use       use
	ghosts    index.Ghosts
	victims   []miniVictim // the next one is last
	turn      int          // the position at which the last sample began

	soonest    uint64 // no item expires earlier
	nextSearch uint64 // the earliest time of the next search for expired items
}

// miniVictim is an item as it was when it was selected.
type miniVictim struct {
	number int
	used   uint64
	worth  float32
}

// MiniatureKeyBytes is the most memory that a [Miniature] needs for each key, and MiniatureBytes is its fixed
// overhead.
const (
	MiniatureKeyBytes = (index.EntrySize+4)*5/4 + 2*index.GhostsPerItem // slices grow by a quarter
	MiniatureBytes    = int64(unsafe.Sizeof(Miniature{}) + unsafe.Sizeof(forecast{}))
)

// miniSearchPause is the least time between two searches for expired items, in milliseconds.
const miniSearchPause = 200

// Configure sets the policy, which is not None, and the limit in bytes. The next Store evicts down to the limit.
func (m *Miniature) Configure(e Eviction, limit int64) { m.policy, m.limit = e, limit }

// Fill returns the bytes of the items, and the limit.
func (m *Miniature) Fill() (used, limit int64) { return m.used, m.limit }

// Memory returns the bytes that m itself takes.
func (m *Miniature) Memory() int64 {
	return MiniatureBytes + int64(cap(m.entries))*index.EntrySize + int64(cap(m.positions))*4 + int64(cap(m.ghosts))*2
}

func (m *Miniature) find(number int) *index.Entry {
	if number >= len(m.positions) || m.positions[number] == 0 {
		return nil
	}
	return &m.entries[m.positions[number]-1]
}

// Has reports whether a key has a live item. That does not count as a use.
func (m *Miniature) Has(number int, now int64) bool {
	e := m.find(number)
	return e != nil && !e.Expired(index.Time(now))
}

// Read is Has, and counts as a use.
func (m *Miniature) Read(number int, now int64) (hit bool) {
	hit = m.Has(number, now)
	if hit {
		m.use.note(m.find(number), index.Time(now))
	}
	return hit
}

// Store writes an item of the given size in bytes, and evicts others to make it fit. hash identifies the key even
// after its number was given to another key. expires is in unix milliseconds; 0 is never.
func (m *Miniature) Store(number int, hash uint64, bytes int, expires, now int64) {
	if int64(bytes) > min(m.limit, index.MaxSize) {
		m.Delete(number, now)
		return
	}
	at := index.Time(now)
	e := m.find(number)
	if e == nil {
		e = m.insert(number, hash, at)
	} else {
		m.use.note(e, at)
	}
	growth := int64(bytes - e.Size())
	e.SetSize(bytes)
	m.setExpiry(e, expires)
	m.used += growth
	if growth > 0 && m.use.history.Add(growth) {
		m.use.history.Mark(at, m.used)
	}
	if growth > 0 && m.use.added.Add(growth) >= m.limit/roundsPerLimit {
		m.use.added.Store(0)
		m.use.nextRound(at)
	}
	for m.used > m.limit {
		m.evictToFit(number, at)
	}
}

func (m *Miniature) insert(number int, hash uint64, at uint64) *index.Entry {
	for len(m.positions) <= number {
		m.positions = append(m.positions, 0)
	}
	// The hashes of a sample have equal high bits, and ghosts need random ones.
	m.entries = append(m.entries, index.NewEntry(attune.KeyHash{hash * hashSpread, uint64(number)}))
	m.positions[number] = int32(len(m.entries))
	e := m.find(number)
	e.SetUses(m.ghosts.Take(e.Hash()))
	e.Use(at)
	return e
}

// Touch sets the expiry of a live item, if the key has one.
func (m *Miniature) Touch(number int, expires, now int64) {
	if m.Read(number, now) {
		m.setExpiry(m.find(number), expires)
	}
}

func (m *Miniature) setExpiry(e *index.Entry, expires int64) {
	e.SetExpires(0)
	if expires != 0 {
		e.SetExpires(index.Time(expires))
		m.soonest = min(m.soonest, e.Expires())
	}
}

// Delete removes the item of a key, if it has one.
func (m *Miniature) Delete(number int, now int64) {
	if e := m.find(number); e != nil {
		m.remove(e, index.Time(now))
	}
}

func (m *Miniature) remove(e *index.Entry, at uint64) {
	if f := m.use.forecast.Load(); f != nil {
		f.cell(e, at).removals.Add(1)
	}
	if m.policy == Adaptive && m.used >= m.limit/4*3 {
		m.ghosts = m.ghosts.SizedFor(len(m.entries))
		m.ghosts.Put(e.Hash(), e.Uses())
	}
	m.used -= int64(e.Size())
	number, last := e.Hash()[1], len(m.entries)-1
	*e = m.entries[last]
	m.positions[e.Hash()[1]] = m.positions[number]
	m.positions[number] = 0
	m.entries = m.entries[:last]
}

// evictToFit takes one step towards the limit: it removes expired items, selects victims, or evicts one of them.
// The item of the key spare is never evicted.
func (m *Miniature) evictToFit(spare int, at uint64) {
	switch {
	case m.soonest <= at && m.nextSearch <= at:
		m.removeExpired(at)
	case len(m.victims) == 0:
		m.selectVictims(spare, at)
	default:
		v := m.victims[len(m.victims)-1]
		m.victims = m.victims[:len(m.victims)-1]
		if e := m.find(v.number); e != nil && v.number != spare && e.UsedAt() == v.used {
			m.remove(e, at)
		}
	}
}

func (m *Miniature) removeExpired(at uint64) {
	m.soonest, m.nextSearch = index.MaxTime, at+miniSearchPause
	for i := len(m.entries) - 1; i >= 0; i-- {
		switch e := &m.entries[i]; {
		case e.Expired(at):
			m.remove(e, at)
		case e.Expires() != 0:
			m.soonest = min(m.soonest, e.Expires())
		}
	}
}

// selectVictims fills victims with the worst items of a sample, as [Policy.selectLive] does.
func (m *Miniature) selectVictims(spare int, at uint64) {
	f := m.use.forecast.Load()
	if m.policy == Adaptive && f != nil {
		f.update(m.use.rounds.Load())
	}
	all := len(m.entries)
	offered := min(batch*samples, all)
	deserved := max(offered/samples, 1)
	meanSize := float32(m.used) / float32(all)
	cutoff := m.use.history.Cutoff(m.used)
	step := all / offered
	m.turn = (m.turn + 1) % all
	position := m.turn
	for range offered {
		e := &m.entries[position]
		position += step
		if position >= all {
			position -= all
		}
		v := miniVictim{number: int(e.Hash()[1]), used: e.UsedAt()}
		switch {
		case v.number == spare:
			continue
		case e.Expired(at):
		case m.policy == Adaptive && cutoff.Young(v.used):
			v.worth = youngWorth(e.Idle(at))
		case m.policy == Adaptive:
			v.worth = adaptiveWorth(e, at, f, float32(e.Size())/meanSize)
		default:
			v.worth = recency(e, at)
		}
		m.rank(v, deserved)
	}
	if firstOld := slices.IndexFunc(m.victims, func(v miniVictim) bool { return !isYoungWorth(v.worth) }); firstOld > 0 {
		m.victims = slices.Delete(m.victims, 0, firstOld)
	}
}

// rank inserts v into the victims, in order of worth. The list keeps the items of least worth, and most limits its
// length.
func (m *Miniature) rank(v miniVictim, most int) {
	if len(m.victims) == most {
		if v.worth >= m.victims[0].worth {
			return
		}
		m.victims = slices.Delete(m.victims, 0, 1)
	}
	at := 0
	for at < len(m.victims) && m.victims[at].worth > v.worth {
		at++
	}
	m.victims = slices.Insert(m.victims, at, v)
}
