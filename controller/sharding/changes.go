package sharding

import (
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// hashBytes is the approximate memory of an element of changeSet.hashes.
const hashBytes = 40

// changeTracker tracks which keys of a replica change.
type changeTracker struct {
	watch     *replica.Watch
	requests  chan struct{}  // closed by close
	responses chan changeSet // closed when run returns
}

// changeSet holds the changes since the last call of drain.
type changeSet struct {
	keys    *keyTexts
	hashes  map[attune.KeyHash]bool // of the keys whose events had no text
	flushed prefixes
	lost    bool // events were dropped, so the changes are incomplete

	bytes int64         // the memory of keys and hashes
	total *atomic.Int64 // includes bytes, until release
}

func noChanges(r *replica.Replica, total *atomic.Int64) changeSet {
	return changeSet{keys: &keyTexts{hash: r.Hash}, hashes: make(map[attune.KeyHash]bool), flushed: make(prefixes), total: total}
}

func (c *changeSet) add(text []byte) { c.count(c.keys.add(text)) }

func (c *changeSet) addHash(h attune.KeyHash) {
	if !c.hashes[h] {
		c.hashes[h] = true
		c.count(hashBytes)
	}
}

func (c *changeSet) count(bytes int64) {
	c.bytes += bytes
	c.total.Add(bytes)
}

// release is called when c is not needed any more.
func (c *changeSet) release() { c.count(-c.bytes) }

// prefixes is a set of prefixes of keys.
type prefixes map[string]bool

// cover reports whether key has one of the prefixes.
func (all prefixes) cover(key string) bool {
	for n := range len(key) + 1 {
		if all[key[:n]] {
			return true
		}
	}
	return false
}

// watchChanges begins to track the keys of r that selects accepts. capacity is the number of events that can be queued.
// The bytes of the keys are added to memory.
func watchChanges(r *replica.Replica, capacity int, selects func([]byte) bool, memory *atomic.Int64) *changeTracker {
	c := &changeTracker{replica.NewWatch("", capacity, r), make(chan struct{}), make(chan changeSet)}
	go c.run(r, selects, memory)
	return c
}

func (c *changeTracker) run(r *replica.Replica, selects func([]byte) bool, memory *atomic.Int64) {
	defer close(c.responses)
	all := noChanges(r, memory)
	note := func(ev replica.Event) {
		all.lost = all.lost || ev.Lost > 0
		switch text := []byte(ev.Key); {
		case ev.Verb == replica.VerbFlush:
			all.flushed[ev.Key] = true
		case len(text) == 0:
			all.addHash(ev.Hash)
		case selects(text):
			all.add(text)
		}
	}
	for {
		select {
		case ev := <-c.watch.Events():
			note(ev)
		case _, open := <-c.requests:
			if !open {
				return
			}
			for range len(c.watch.Events()) {
				note(<-c.watch.Events())
			}
			all.lost = all.lost || c.watch.Lost() > 0
			c.responses <- all
			all = noChanges(r, memory)
		}
	}
}

// drain returns all changes that took effect between the previous call and this one.
func (c *changeTracker) drain() changeSet {
	c.requests <- struct{}{}
	return <-c.responses
}

func (c *changeTracker) close() {
	c.watch.Close()
	close(c.requests)
	<-c.responses
}
