package sim

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/simcache"
)

// ledger records what happens to each item in the whole world, which no controller knows.
type ledger struct {
	// mu guards the ledger, its items and its holders. Replicas take it under their own locks, so it is never held
	// during a call to a replica.
	mu      sync.Mutex
	shards  map[int]*shardLedger
	byName  map[string]*itemLedger // by the key on cache servers
	holders []*holder
}

// shardLedger has the items of one shard.
type shardLedger struct {
	items   map[attune.KeyHash]*itemLedger
	writes  writeLog                  // each version once, when it first took effect
	flushes map[string]attune.Version // by prefix
}

// itemLedger has the versions of a key in one shard.
type itemLedger struct {
	key      attune.Key
	names    []string         // on cache servers; adopted replicas have another one than the later replicas of their shard
	newest   attune.Version   // of a write or a delete
	deleted  []attune.Version // of all deletes
	tooLate  []*versionLedger // the changes that a replica has rightly revoked because of its horizon
	versions map[attune.Version]*versionLedger
	spreads  map[attune.Version]spread
	records  map[*simcache.Server]attune.Version // the last one that each server has stored
}

// versionLedger is the fate of one value.
type versionLedger struct {
	*itemLedger
	version  attune.Version
	stored   attune.Version // of its record; older than version after a touch
	written  time.Time
	expires  time.Time          // by the real time, as the clock of a log stays behind after a downtime; zero is never
	lostBy   []*simcache.Server // in a restart, a flush or an eviction of their own; see also noteReplacedRecordLocked
	proposed time.Time          // when its eviction was first proposed with a cause; zero if it was not
	evicted  bool               // at some replica

	lackedAtKill []*holder // the peers of an ended replica whose servers had the only record: see noteLastRecords
}

func (v *versionLedger) String() string { return fmt.Sprintf("%s@%d", v.names[0], v.version) }

// keepsReplacedValue reports whether v is a touch that has missed a client's newer value or delete. That write has rightly
// replaced the record.
func (v *versionLedger) keepsReplacedValue() bool {
	missed := func(write attune.Version) bool { return v.stored < write && write < v.version }
	for _, other := range v.versions {
		if missed(other.stored) {
			return true
		}
	}
	return slices.ContainsFunc(v.deleted, missed)
}

// laterChanges returns the versions of the key's writes and deletes that are newer than v, in no order.
func (v *versionLedger) laterChanges() []attune.Version {
	return slices.DeleteFunc(slices.Collect(maps.Keys(v.spreads)), func(change attune.Version) bool { return change <= v.version })
}

// followsLateChange reports whether v keeps the value of an earlier change that was revoked because of a horizon.
func (v *versionLedger) followsLateChange() bool {
	return slices.ContainsFunc(v.tooLate, func(late *versionLedger) bool { return late.stored == v.stored && late.version < v.version })
}

// holder is one replica.
type holder struct {
	machine *machine
	process *process
	servers []*simcache.Server
	number  int  // of the shard when the replica was opened; 0 for the only one
	whole   bool // its keys have no prefix on cache servers
	mark    kvadapter.Mark
	shard   *shardLedger
	level   consistency.Level
	replica *replica.Replica

	opened time.Time
	ended  time.Time // when it was closed, also after a kill; zero while it is open
	closed time.Time // by a controller that was not killed; zero while it is open
	writes writeLog

	dropped map[keyVersion]bool // see noteDrop
}

func (h *holder) runsLocked() bool { return h.closed.IsZero() && !h.process.killed.Load() }

// mapNumber returns the number that the shard has in a map.
func (h *holder) mapNumber() int { return max(h.number, 1) }

// recordName returns the key under which the replica's shard stores an item on cache servers.
func (h *holder) recordName(key string) string {
	if h.whole {
		return key
	}
	return string(h.mark.Prefix(h.number)) + key
}

// writeLog has the running total of the bytes that were written.
type writeLog struct {
	times  []time.Time
	before []int64 // the total before each write
	total  int64
}

func (l *writeLog) add(bytes int) {
	l.times = append(l.times, time.Now())
	l.before = append(l.before, l.total)
	l.total += int64(bytes)
}

func (l *writeLog) since(t time.Time) int64 {
	i, _ := slices.BinarySearchFunc(l.times, t, time.Time.Compare)
	if i == len(l.times) {
		return 0
	}
	return l.total - l.before[i]
}

func (l *ledger) open(h *holder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.shards[h.mapNumber()] == nil {
		l.shards[h.mapNumber()] = &shardLedger{items: make(map[attune.KeyHash]*itemLedger), flushes: make(map[string]attune.Version)}
	}
	h.shard = l.shards[h.mapNumber()]
	sameGeneration := func(other *holder) bool { return other.whole && other.replica.Index.Gen() == h.replica.Index.Gen() }
	h.whole = h.number == 0 || slices.ContainsFunc(l.holders, sameGeneration)
	h.mark = kvadapter.PartsOnly
	wasAdopted := func(other *holder) bool { return other.whole && other.replica.Index.Gen()+1 == h.replica.Index.Gen() }
	if slices.ContainsFunc(l.holders, wasAdopted) {
		h.mark = kvadapter.BesideWhole
	}
	h.opened = time.Now()
	l.holders = append(l.holders, h)
}

func (l *ledger) close(h *holder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h.ended = time.Now()
	if !h.process.killed.Load() {
		h.closed = h.ended
	}
}

// running returns the open replicas of the controllers that run, if they are selected.
func (l *ledger) running(selected func(*holder) bool) []*holder {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.holders), func(h *holder) bool { return !h.runsLocked() || !selected(h) })
}

// closedWithin returns the replicas that were closed less than d ago.
func (l *ledger) closedWithin(d time.Duration) []*holder {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.holders), func(h *holder) bool { return time.Since(h.closed) >= d })
}

// controllersOf returns the names of the controllers that had a replica of a key's shard at some time in a period.
func (l *ledger) controllersOf(key string, from, to time.Time) (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.holders {
		wasOpen := !h.opened.After(to) && (h.ended.IsZero() || h.ended.After(from))
		if wasOpen && l.byName[h.recordName(key)] != nil {
			names = append(names, h.machine.name)
		}
	}
	return names
}

// replicasOf returns the running replicas of the shard of h, including h.
func (l *ledger) replicasOf(h *holder) []*holder {
	return l.running(func(other *holder) bool { return other.shard == h.shard })
}

// resting returns the replicas of the shard of h whose controllers were killed, and have opened no replica since.
func (l *ledger) resting(h *holder) (all []*holder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, other := range l.holders {
		all = slices.DeleteFunc(all, func(former *holder) bool { return former.machine == other.machine && former.process != other.process })
		if other.shard == h.shard && other.closed.IsZero() && other.process.killed.Load() {
			all = append(all, other)
		}
	}
	return all
}

// itemOverhead is about what an item takes besides its value, in bytes.
const itemOverhead = 100

// namesLocked returns the keys under which the replicas of the shard of h may store an item on cache servers.
func (l *ledger) namesLocked(h *holder, key string) []string {
	if beganAsOnlyShard := h.mapNumber() == 1 && l.holders[0].whole; beganAsOnlyShard {
		return []string{key, string(kvadapter.BesideWhole.Prefix(1)) + key, string(kvadapter.PartsOnly.Prefix(1)) + key} // the last after a new start
	}
	return []string{h.recordName(key)}
}

// recordLocked records a set or a delete. The first replica that applies one knows the text of its key.
func (l *ledger) recordLocked(h *holder, ev *replica.Event) {
	it := h.shard.items[ev.Hash]
	if it == nil {
		it = &itemLedger{key: attune.Key{Text: []byte(ev.Key), Hash: ev.Hash}, names: l.namesLocked(h, ev.Key), versions: make(map[attune.Version]*versionLedger)}
		it.spreads, it.records = make(map[attune.Version]spread), make(map[*simcache.Server]attune.Version)
		h.shard.items[ev.Hash] = it
		for _, name := range it.names {
			l.byName[name] = it
		}
	}
	reached := it.spreads[ev.Version]
	reached.first = cmp.Or(reached.first, time.Now())
	reached.holders = append(reached.holders, h)
	if ev.Verb == replica.VerbSet && ev.Version <= h.replica.Index.Collected() { // takes no lock
		reached.late = append(reached.late, h)
	}
	it.spreads[ev.Version] = reached
	it.newest = max(it.newest, ev.Version)
	if ev.Verb == replica.VerbDelete {
		it.deleted = append(it.deleted, ev.Version)
		return
	}
	h.writes.add(ev.Size + itemOverhead)
	if it.versions[ev.Version] == nil {
		v := &versionLedger{itemLedger: it, version: ev.Version, stored: ev.Stored, written: time.Now()}
		if ev.Expires != 0 {
			now := int64(h.replica.Index.ExpiryClock(index.Time(ev.Time))) + index.Epoch // takes no lock
			v.expires = v.written.Add(time.Duration(ev.Expires-now) * time.Millisecond)
		}
		if touched := it.versions[ev.Stored]; touched != nil {
			v.lostBy = slices.Clone(touched.lostBy)
			v.lackedAtKill = touched.lackedAtKill
		}
		it.versions[ev.Version] = v
		h.shard.writes.add(ev.Size + itemOverhead)
	}
}

// wantedLocked returns a version, or nil if it was flushed or is not the item of a client.
func (s *shardLedger) wantedLocked(hash attune.KeyHash, version attune.Version) *versionLedger {
	it := s.items[hash]
	if it == nil {
		return nil
	}
	for prefix, floor := range s.flushes {
		if version <= floor && strings.HasPrefix(string(it.key.Text), prefix) {
			return nil
		}
	}
	return it.versions[version]
}

// versionOfRecord returns the version in the stamp of a record on a memcached server; 0 if there is no record.
func versionOfRecord(record []byte) attune.Version {
	if len(record) < 16 {
		return 0
	}
	return attune.Version(binary.LittleEndian.Uint64(record[8:]))
}

// noteLostRecord is [simcache.Options.Lost].
func (l *ledger) noteLostRecord(s *simcache.Server, name string, record []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	it := l.byName[name]
	if it == nil {
		return
	}
	for _, v := range it.versions {
		if v.stored == versionOfRecord(record) {
			v.lostBy = append(v.lostBy, s)
		}
	}
}

// serverWith returns the one of some servers that has the value, or nil.
func (v *versionLedger) serverWith(servers []*simcache.Server) *simcache.Server {
	for _, s := range servers {
		if slices.ContainsFunc(v.names, func(name string) bool { return versionOfRecord(s.Value(name)) == v.stored }) {
			return s
		}
	}
	return nil
}
