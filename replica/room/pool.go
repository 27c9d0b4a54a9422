// Package room divides a resource of one controller among its shards: memory-limit, the cache servers of a backend, or
// the size of a disk.
//
// A [Pool] divides it first among the keyspaces, and then each keyspace's part among its shards, by one rule. A share is
// what its owner keeps when the resource is full. Until then free room is lent. When there is none, those that are
// furthest above their shares must shrink. Only a keyspace without eviction has a fixed bound, as it gives nothing back.
//
// Each replica has an [Account]. A set adds its footprint there with Grow, which lets the Pool divide anew from time to
// time. The Pool passes the new limits to each Account through a [Holder]. The engine then asks [Account.Over] whether it
// must evict. The accounts over the same cache servers share a [Capacity], which falls when the servers lose records.
//
// The package only sets limits; the engines evict. Memory is divided in bytes, and a backend in fractions of its capacity.
package room

import (
	"sync"
	"sync/atomic"
)

// Kind is a kind of resource.
type Kind uint8

// The kinds of resources.
const (
	Memory  Kind = iota // memory-limit
	Servers             // memcached or Valkey
	Disk                // the size of pebble
)

// String returns the name of the kind in statistics and metrics.
func (k Kind) String() string { return [...]string{"memory-limit", "servers", "disk"}[k] }

// Resource is what a [Pool] divides.
type Resource struct {
	Kind Kind
	Size float64 // Memory of size 0 has no limit, and all its grants are zero
	// Overdraft is how far shards within their shares may take Memory beyond Size while borrowers evict.
	Overdraft float64
}

// Keyspace is the shards of a keyspace that use a resource. Its share is the sum of theirs.
type Keyspace struct {
	Shards   []Shard // at least one
	Lasting  bool    // it evicts nothing
	Copy     bool    // it is about to replace a keyspace with the same share; if it evicts, the caller bounds it
	Expected float64 // the size that it will reach sooner than borrowers could evict
	Most     float64 // bounds it further, unless it is 0
	Overhead float64 // what it takes besides its shards
	MaxItem  float64 // the size of its largest item; 0 if that needs no regard
}

// Shard is a replica and its share, which is more than 0.
type Shard struct {
	Member
	Share   float64
	Filling bool // it receives its items from a peer, so its size is less than its need
	Favored bool // it may exceed its share by a margin, for which the shards of its keyspace that are not favored evict
}

// Member is a replica as the user of one resource. A pool calls its methods with its own lock held.
type Member interface {
	Usage() Usage
	Grant(Grant)
}

// Usage is the state of a [Member].
type Usage struct {
	Used     float64 // what counts against its limit
	Occupied float64 // what lasting keyspaces cannot have; it is less than Used while servers hold less than they report
	Largest  float64 // of Memory: the largest item that it has ever had
	Items    int
	Grant    // its last one; zero before the first
}

// Grant is what a division gives to a [Member].
type Grant struct {
	Limit float64 // the size beyond which it evicts now, or rejects writes
	Most  float64 // the limit that it can expect once others have evicted
	Share float64 // what it keeps in any case
	// Part is its size and some of the free room. The parts of all members add up to the resource, unlike the limits.
	Part float64
	Full float64 // the fraction of its keyspace's limit that is in use
	// Frozen means that the memory has run out, so that Limit is at most the size that the member had at that time.
	Frozen bool
}

// A pool is divided anew whenever its members have grown by 1/steps of the resource.
const steps = 256

// Pool divides one resource. The zero value has no members. Its methods may be called concurrently.
type Pool struct {
	grown atomic.Int64 // bytes added since the last division

	mu        sync.Mutex // guards the rest
	resource  Resource
	keyspaces []Keyspace
}

// Set replaces the resource and its users, and divides it. Call it regularly: the pool learns otherwise only of growth.
func (p *Pool) Set(r Resource, keyspaces []Keyspace) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resource, p.keyspaces = r, keyspaces
	p.divideLocked()
}

// Grow records that a member has grown by some bytes, in a resource of size bytes. It never waits for a lock.
func (p *Pool) Grow(bytes, size int64) {
	if p.grown.Add(bytes) >= size/steps && p.mu.TryLock() {
		defer p.mu.Unlock()
		p.divideLocked()
	}
}

func (p *Pool) divideLocked() {
	p.grown.Store(0)
	if p.resource.Kind != Memory || p.resource.Size > 0 {
		p.resource.divide(p.keyspaces)
		return
	}
	for _, k := range p.keyspaces {
		for _, s := range k.Shards {
			s.Grant(Grant{})
		}
	}
}
