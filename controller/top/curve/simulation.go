package curve

import (
	"slices"
	"unsafe"

	"github.com/attunekv/attune/replica/policy"
)

// factors are the simulated sizes, relative to the current size. factors[present] is the current size.
var factors = [...]float64{0.25, 0.5, 1, 2, 4}

const present = 2

// simulation replays the sampled accesses of one keyspace. Its times are unix milliseconds.
type simulation struct {
	history *history
	flushes *flushes

	threshold   Threshold
	pace        pace
	farFromFull bool        // even the smallest cache was far from full at the last batch
	footprints  []Footprint // of the controllers that hold a shard
	caches      [len(factors)]policy.Miniature

	maxKeys int
	numbers map[uint64]int32 // by hash: the index in keys
	keys    []key
	free    []int32 // indexes of keys that are unused

	// followed counts the misses of known keys that another access to the key followed. refilled counts the cases in
	// which that access was a store.
	followed, refilled int

	periods periods
}

// key is the state of a sampled key in the real cache.
type key struct {
	hash    uint64
	stored  int64
	expires int64 // 0 means no expiry
	ttl     int64 // the lifetime that the application gives it; 0 is unlimited
	bytes   int32 // of its item
	used    bool  // this element of simulation.keys holds a key
	deleted bool
	missed  bool // the last access was a miss
}

const (
	// ownKeyBytes is the most memory that a simulation needs for a key, and keyBytes includes its caches.
	ownKeyBytes = int64(unsafe.Sizeof(key{}))*5/4 + 44
	keyBytes    = ownKeyBytes + int64(len(factors))*policy.MiniatureKeyBytes
	// simulationBytes is the fixed memory of a simulation, apart from its keys.
	simulationBytes = int64(len(factors)) * policy.MiniatureBytes
)

func (s *simulation) memory() int64 {
	bytes := int64(len(s.keys)) * ownKeyBytes
	for i := range s.caches {
		bytes += s.caches[i].Memory()
	}
	return bytes
}

// resize gives each cache its share of the real capacity.
func (s *simulation) resize() {
	if len(s.footprints) == 0 {
		return
	}
	eviction, _ := policy.ParseEviction(s.footprints[0].Policy) // an unknown one is simulated as the default
	for i, factor := range factors {
		s.caches[i].Configure(eviction, int64(capacity(s.footprints, factor)*s.threshold.share()))
	}
}

// isFarFromFull reports whether even the smallest cache is far from full. Until then the use of an item makes no difference,
// and most accesses need not be replayed.
func (s *simulation) isFarFromFull() bool {
	used, limit := s.caches[0].Fill()
	// The sample may lack items that were stored before it began.
	mayBeFull := func(r Footprint) bool { return float64(r.Used) > factors[0]*float64(r.Usable)/2 }
	return used <= limit/2 && !slices.ContainsFunc(s.footprints, mayBeFull)
}

// replay applies an access to all caches. count is false if its batch is left out of the results.
func (s *simulation) replay(a *Access, now int64, count bool) {
	if a.Kind == Store || a.Kind == Hit {
		s.reserve(now)
	}
	if !s.threshold.Selects(a.Hash) {
		return
	}
	at, known := s.numbers[a.Hash]
	number := int(at)
	refill := known && s.follow(&s.keys[number], a.Kind)
	var o outcome
	switch {
	case a.Kind == Store:
		if !known {
			number = s.add(a.Hash)
		}
		s.store(number, a, now, refill)
	case a.Kind == Hit && !known: // it was stored before it was sampled
		s.store(s.add(a.Hash), a, now, false)
	case a.Kind == Hit:
		o = s.hit(number, a, now)
	case a.Kind == Miss && !known:
		o = outcome{missed: true, why: s.history.get(a.Hash)}
		for i := range o.misses {
			o.misses[i] = true
		}
	case a.Kind == Miss:
		o = s.miss(number, a, now)
	case a.Kind == Touch && known:
		s.touch(number, a, now)
	case a.Kind == Delete && known:
		s.delete(number, now)
	}
	if count && a.Kind == Store && !known && s.largestHasRoom() {
		s.periods.current(now).filled += 1 / s.threshold.share()
	}
	if count && (a.Kind == Hit || a.Kind == Miss) {
		s.periods.current(now).count(&o, 1/s.threshold.share())
	}
}

func (s *simulation) largestHasRoom() bool {
	used, limit := s.caches[len(factors)-1].Fill()
	return used < limit-limit/16
}

// outcome is the result of a get.
type outcome struct {
	missed bool               // in the real cache
	why    cause              // with missed
	misses [len(factors)]bool // in the simulated ones
}

// follow notes the next access to a key, and reports whether it stores the item again because a get has missed it.
func (s *simulation) follow(k *key, kind Kind) (refill bool) {
	if !k.missed {
		return false
	}
	k.missed = false
	s.followed++
	if kind == Store {
		s.refilled++
	}
	if s.followed == 1024 { // decay the counts, because the application's behaviour may change
		s.followed, s.refilled = s.followed/2, s.refilled/2
	}
	return kind == Store && s.refills()
}

// refills reports whether the application stores the items that it misses. Then its stores depend on the size of the
// cache. Before any evidence, refills returns true.
func (s *simulation) refills() bool { return 3*s.refilled >= 2*s.followed }

func expiry(ttl, now int64) int64 {
	if ttl == 0 {
		return 0
	}
	return now + ttl
}

func (s *simulation) store(number int, a *Access, now int64, refill bool) {
	k := &s.keys[number]
	same := int(k.bytes) == a.Bytes && k.ttl == 0 && a.TTL == 0 && !k.deleted
	k.stored, k.expires, k.ttl, k.bytes, k.deleted = now, expiry(a.TTL, now), a.TTL, int32(a.Bytes), false
	if same && s.farFromFull {
		return
	}
	for i := range s.caches {
		if c := &s.caches[i]; !refill || !c.Has(number, now) {
			c.Store(number, a.Hash, a.Bytes, k.expires, now)
		}
	}
}

func (s *simulation) hit(number int, a *Access, now int64) (o outcome) {
	k := &s.keys[number]
	k.expires, k.deleted = expiry(a.TTL, now), false
	for i := range s.caches {
		c := &s.caches[i]
		o.misses[i] = !c.Read(number, now)
		if o.misses[i] && s.refills() {
			c.Store(number, a.Hash, a.Bytes, expiry(k.ttl, now), now)
		}
	}
	return o
}

func (s *simulation) miss(number int, a *Access, now int64) outcome {
	k := &s.keys[number]
	if s.flushes.between(a.Key, k.stored, now) {
		s.delete(number, now)
	}
	k.missed = true
	o := outcome{missed: true, why: k.whyGone(now)}
	for i := range s.caches {
		o.misses[i] = !s.caches[i].Read(number, now)
	}
	return o
}

// expirySlack is by how many milliseconds the real expiry may precede the one that an access shows.
const expirySlack = 20

// whyGone returns why the real cache does not have the item. An evicted item that would have expired by now counts as
// expired, because more memory would not have kept it.
func (k *key) whyGone(now int64) cause {
	switch {
	case k.deleted:
		return deleted
	case k.expires != 0 && k.expires <= now+expirySlack:
		return expired
	}
	return evicted
}

func (s *simulation) touch(number int, a *Access, now int64) {
	k := &s.keys[number]
	k.expires, k.ttl = expiry(a.TTL, now), a.TTL
	for i := range s.caches {
		s.caches[i].Touch(number, k.expires, now)
	}
}

func (s *simulation) delete(number int, now int64) {
	s.keys[number].deleted = true
	for i := range s.caches {
		s.caches[i].Delete(number, now)
	}
}

// flush deletes all items.
func (s *simulation) flush(now int64) {
	for number := range s.keys {
		s.delete(number, now)
	}
}

// add adds a key and returns its index in s.keys. The caller must have called reserve.
func (s *simulation) add(hash uint64) int {
	number := len(s.keys)
	if last := len(s.free) - 1; last >= 0 {
		number, s.free = int(s.free[last]), s.free[:last]
	} else {
		s.keys = append(s.keys, key{})
	}
	s.keys[number] = key{hash: hash, used: true}
	s.numbers[hash] = int32(number)
	return number
}

// keyLimit returns how many keys the sample may have now. It grows as the cache fills, so that an empty cache does not
// pay for a large sample, which would have to shrink later anyway.
func (s *simulation) keyLimit() int {
	used, limit := s.caches[present].Fill()
	if used >= limit {
		return s.maxKeys
	}
	return max(int(float64(s.maxKeys)*float64(used)/float64(limit)), min(s.maxKeys, minKeyLimit))
}

// reserve frees memory for a key. It drops the keys that no cache has, and then shrinks the sample if necessary.
func (s *simulation) reserve(now int64) {
	limit := s.keyLimit()
	if len(s.numbers) < limit {
		return
	}
	s.dropUncached(now)
	for len(s.numbers) > limit/8*7 {
		s.shrink(7.0/8, now)
	}
}

// dropUncached moves the keys that no cache has to the history.
func (s *simulation) dropUncached(now int64) {
	for number := range s.keys {
		if k := &s.keys[number]; k.used && !s.cached(number, now) {
			s.history.put(k.hash, k.whyGone(now))
			s.drop(number, now)
		}
	}
}

func (s *simulation) cached(number int, now int64) bool {
	for i := len(s.caches) - 1; i >= 0; i-- {
		if s.caches[i].Has(number, now) {
			return true
		}
	}
	return false
}

func (s *simulation) drop(number int, now int64) {
	s.delete(number, now)
	delete(s.numbers, s.keys[number].hash)
	s.keys[number].used = false
	s.free = append(s.free, int32(number))
}

// shrink multiplies the threshold by share, and drops the keys that are no longer in the sample.
func (s *simulation) shrink(share float64, now int64) {
	s.threshold = Threshold(float64(s.threshold) * share)
	for number := range s.keys {
		if k := &s.keys[number]; k.used && !s.threshold.Selects(k.hash) {
			s.drop(number, now)
		}
	}
	s.resize()
}
