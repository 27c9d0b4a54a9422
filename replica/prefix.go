package replica

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
)

// A flush of a prefix is a rule: items whose key begins with the prefix, and whose bytes are not newer than the
// rule, count as absent. The rule is compared with the version of the bytes (Stored), so that a touch on a replica
// that has not received the rule does not save an item.
//
// A rule is an index entry without bytes, written by an ordinary Change. So logs, states and reconciliation carry
// it as they carry items. Its key is a secret followed by the prefix, so no client can name it. The entry has the
// hash of that key, and the length of the prefix as its flags; a lookup hashes the beginning of its key for each
// length in use. Lookups by hash alone see no rules.
const (
	// MaxPrefixes is the number of rules at which a replica rejects the flush of a further prefix.
	MaxPrefixes = 100_000

	// ruleStored and ruleCAS mark a rule. A client can choose a cas, but not a version.
	ruleStored = 1
	ruleCAS    = 0x9c3f_51e7_a2d8_064b
	secretLen  = 8
)

// Errors of [Replica.PrefixRule].
var (
	// ErrPrefix means that the prefix is empty or too long. No retry can succeed.
	ErrPrefix = fmt.Errorf("not executed: a prefix must have 1 to %d bytes", attune.MaxPrefix)
	// ErrPrefixes means that there are too many rules. A retry succeeds once a [Purge] has removed some.
	ErrPrefixes = fmt.Errorf("not executed: the items of %d flushed prefixes are still being removed; retry later", MaxPrefixes)
)

func isRule(it *attune.Item) bool {
	return it.Stored == ruleStored && it.CAS == ruleCAS && it.Flags-1 < attune.MaxPrefix
}

// ruleSet is a set of rules, indexed by their hashes.
type ruleSet struct {
	seed, secret uint64 // the seed of the hash; the secret that precedes each prefix

	all     map[attune.KeyHash]rule
	lengths []uint8 // the prefix lengths in use, ascending
	counts  [attune.MaxPrefix + 1]int32
}

type rule struct {
	version attune.Version
	length  uint8
}

func (t *ruleSet) put(e *entry, length uint32) {
	t.remove(e.hash)
	if t.all == nil {
		t.all = make(map[attune.KeyHash]rule)
	}
	n := uint8(length)
	t.all[e.hash] = rule{e.version, n}
	t.counts[n]++
	if i, found := slices.BinarySearch(t.lengths, n); !found {
		t.lengths = slices.Insert(t.lengths, i, n)
	}
}

func (t *ruleSet) remove(h attune.KeyHash) {
	old, ok := t.all[h]
	if !ok {
		return
	}
	delete(t.all, h)
	t.counts[old.length]--
	if t.counts[old.length] == 0 {
		t.lengths = slices.DeleteFunc(t.lengths, func(n uint8) bool { return n == old.length })
	}
	if len(t.all) == 0 {
		t.all = nil // a map never shrinks
	}
}

// floor returns the version of the newest rule for a key; 0 if there is none.
func (t *ruleSet) floor(text []byte) (v attune.Version) {
	var buf [secretLen + attune.MaxPrefix]byte
	le.PutUint64(buf[:], t.secret)
	copy(buf[secretLen:], text)
	for _, n := range t.lengths {
		if int(n) > len(text) {
			break
		}
		v = max(v, t.all[hashOf(buf[:secretLen+int(n)], t.seed)].version)
	}
	return v
}

// rules is a copy of the rules in the index that are above the floor. A lookup holds the lock of its own segment,
// and must not lock the segments that hold the entries of the rules.
type rules struct {
	// newest is at least the version of every rule, and 0 if there is none.
	newest atomic.Uint64
	added  chan struct{} // capacity 1: wakes the Purge
	// unlisted are keys for the Purge that the backend may not have: a touch brings no bytes.
	unlisted keySet

	mu sync.RWMutex // guards the rest; taken under the lock of a segment
	ruleSet
	// intact is the version up to which no rule or flushed item has arrived since the last call of takeIntact.
	intact attune.Version
}

func (t *rules) init(seed uint64) {
	t.seed, t.secret = seed, hashOf([]byte("flushed prefix"), seed)[0]
	t.added, t.unlisted.limit = make(chan struct{}, 1), maxAwaited
}

func (t *rules) add(e *entry, length uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.put(e, length)
	t.intact = min(t.intact, e.version-1)
	raise(&t.newest, uint64(e.version))
	wake(t.added)
}

func (t *rules) drop(h attune.KeyHash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remove(h)
	if t.all == nil {
		t.newest.Store(0)
	}
}

// flush drops the rules that a flush of all items has made needless.
func (t *rules) flush(floor attune.Version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flushLocked(floor)
}

func (t *rules) flushLocked(floor attune.Version) {
	var newest attune.Version
	for h, rule := range t.all {
		if rule.version <= floor {
			t.remove(h)
		} else {
			newest = max(newest, rule.version)
		}
	}
	t.newest.Store(uint64(newest))
}

// replace takes over the rules of another index.
func (t *rules) replace(with *ruleSet, floor attune.Version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all, t.lengths, t.counts, t.intact = with.all, with.lengths, with.counts, 0
	t.flushLocked(floor)
	wake(t.added)
}

// clone returns the rules as they are now, for lookups.
func (t *rules) clone() *ruleSet {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return &ruleSet{seed: t.seed, secret: t.secret, all: maps.Clone(t.all), lengths: slices.Clone(t.lengths)}
}

func (t *rules) len() int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.all)
}

// floorOf calls floor with the lock held.
func (t *rules) floorOf(text []byte) attune.Version {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.floor(text)
}

// hides reports whether a rule has flushed the item of e, whose key is text.
func (t *rules) hides(s *segment, e *entry, text []byte) bool {
	return t.newest.Load() != 0 && t.matches(s, e, text)
}

func (t *rules) matches(s *segment, e *entry, text []byte) bool {
	stored := s.originOf(e).stored
	mayHide := text != nil && stored != 0 && uint64(stored) <= t.newest.Load() && !e.rule()
	return mayHide && stored <= t.floorOf(text)
}

// guard returns c as it is to be compared with e, which may be nil: a change that was decided on an absent item
// also applies to a flushed item. ok is false if c was decided or stamped before a rule for its key.
func (t *rules) guard(s *segment, c *attune.Change, e *entry) (guarded attune.Change, ok bool) {
	guarded = *c
	if isRule(&c.Item) {
		return guarded, true
	}
	floor := t.floorOf(c.Key.Text)
	if e != nil && !e.isTombstone() && s.storedOf(e) <= floor {
		if c.Prior == e.version && !c.Item.Deleted {
			return guarded, false
		}
		if c.Prior == 0 {
			guarded.Prior = attune.AnyVersion
		}
	}
	return guarded, c.Item.Deleted || c.Item.Stored > floor
}

// arrived notes an item of another replica that a rule may have flushed: the Purge has to find it
// before the rule is removed.
func (t *rules) arrived(c *attune.Change) {
	it := &c.Item
	if it.Deleted || isRule(it) || uint64(it.Stored) > t.newest.Load() {
		return
	}
	if c.Key.Text == nil || it.Stored <= t.floorOf(c.Key.Text) {
		t.unlisted.add(c.Key)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.intact = min(t.intact, it.Stored-1)
	}
}

// takeIntact returns intact, and resets it.
func (t *rules) takeIntact() attune.Version {
	t.mu.Lock()
	defer t.mu.Unlock()
	intact := t.intact
	t.intact = attune.AnyVersion
	return intact
}

// removals returns the changes that remove the rules up to a version.
func (t *rules) removals(upTo attune.Version) (all []attune.Change) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for h, rule := range t.all {
		if rule.version <= upTo {
			all = append(all, removal(h, rule.version))
		}
	}
	return all
}

// PrefixRule returns the change that flushes the keys which begin with prefix. The engine stamps it
// with a version above those of all items, and applies it like any other. Errors: [ErrPrefix],
// [ErrPrefixes].
func (r *Replica) PrefixRule(prefix []byte) (attune.Change, error) {
	if len(prefix) == 0 || len(prefix) > attune.MaxPrefix {
		return attune.Change{}, ErrPrefix
	}
	text := append(le.AppendUint64(nil, r.rules.secret), prefix...)
	key := attune.Key{Text: text, Hash: r.Hash(text)}
	r.rules.mu.RLock()
	defer r.rules.mu.RUnlock()
	if _, again := r.rules.all[key.Hash]; !again && len(r.rules.all) >= MaxPrefixes {
		return attune.Change{}, ErrPrefixes
	}
	item := attune.Item{Stored: ruleStored, CAS: ruleCAS, Flags: uint32(len(prefix))}
	return attune.Change{Key: key, Item: item, Prior: attune.AnyVersion}, nil
}

// FlushPrefixNow stamps and applies a change of PrefixRule under all locks, as [Replica.FlushNow]
// does.
func (r *Replica) FlushPrefixNow(c *attune.Change, next func() attune.Version) {
	r.lockAll()
	defer r.unlockAll()
	c.Stamp(next())
	r.setRule(r.segment(c.Key.Hash), c)
}

// HasPrefixes reports whether there is a rule.
func (r *Replica) HasPrefixes() bool { return r.rules.newest.Load() != 0 }

// Prefixes is the number of rules.
func (r *Replica) Prefixes() int { return r.rules.len() }

// PrefixFloor is the version of the newest rule for a key; 0 if there is none.
func (r *Replica) PrefixFloor(text []byte) attune.Version {
	if !r.HasPrefixes() {
		return 0
	}
	return r.rules.floorOf(text)
}

// setRule makes a rule take effect. Its key has no entry, an older rule, or a tombstone.
func (r *Replica) setRule(s *segment, c *attune.Change) {
	e, i := s.find(c.Key.Hash)
	if e == nil {
		e = s.insert(c.Key.Hash)
	} else {
		s.beforeChange(i)
		r.count(s, e, -1)
		r.release(e)
	}
	s.set(e, &c.Item, 0)
	e.makeRule()
	r.account(s)
	r.count(s, e, 1)
	r.rules.add(e, c.Item.Flags)
	if r.watchers.active() {
		r.notifyRule(c)
	}
}
