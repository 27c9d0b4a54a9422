// Package cache has a proxy's copies of items, from which it answers linearizable gets. It borrows them from the leaders of their
// shards: see package loan for the rules.
//
// The rest of the proxy needs [Cache.Scope] and [Scope.Get], and provides a [Source].
//
//	cache.go   Cache, and the copies
//	scope.go   the clients with one login at one port: their reads, and their pipes
//	demand.go  which keys are worth asking for
//	feed.go    what the messages of a pipe do to the copies, and the subleases
package cache

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/maypok86/otter/v2"
	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/loan"
)

const (
	// entryBytes is the memory of a copy besides its key and value.
	entryBytes = 288
	// A scope that has not been used for between one and two times unusedFor is closed. A warning is not repeated within that time.
	unusedFor = loan.Longest
)

// Source is the controllers of a port, for the clients with one login. It must be comparable.
type Source interface {
	// Lenders returns the controllers that respond, mostly in the same order.
	Lenders() []Lender
}

// Lender is a controller. It must be comparable.
type Lender interface {
	// Borrow opens a connection with the login of the Source, on which the controller has agreed to lend. The error is a
	// [Refusal] if it does not agree.
	Borrow(context.Context) (net.Conn, error)
}

// Refusal is why a controller lends no items, in words for the operator.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Cache has the copies of a proxy. Any goroutine may call its methods.
type Cache struct {
	// Borrowed and Recalled count copies, and Refused the Refusals.
	Borrowed, Recalled, Refused atomic.Uint64

	clock  func() time.Duration
	log    *zap.Logger
	copies *otter.Cache[uint64, *entry] // by loan.Message.ID
	demand demand

	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex // guards the rest
	scopes map[Source]*Scope
	warned map[Refusal]bool
}

// entry is a copy. It is never modified.
type entry struct {
	from           *shard
	received, ends time.Duration
	key            []byte
	item           loan.Item
}

// New returns a cache of so many bytes. clock must be positive and monotonic, and go on while the machine is suspended.
func New(bytes int64, clock func() time.Duration, log *zap.Logger) *Cache {
	c := &Cache{clock: clock, log: log, scopes: make(map[Source]*Scope), warned: make(map[Refusal]bool)}
	c.copies = otter.Must(&otter.Options[uint64, *entry]{
		MaximumWeight: uint64(bytes),
		Weigher:       func(_ uint64, e *entry) uint32 { return uint32(entryBytes + len(e.key) + len(e.item.Value)) },
		Executor:      func(task func()) { task() },
	})
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c
}

// Run closes unused scopes until ctx ends, and then ends all pipes. No scope may be used from then on.
func (c *Cache) Run(ctx context.Context) {
	for sleep.For(ctx, unusedFor) {
		c.tidy()
	}
	c.stop()
	c.running.Wait()
}

// Now reads the clock.
func (c *Cache) Now() time.Duration { return c.clock() }

// Bytes returns the memory of the copies.
func (c *Cache) Bytes() int64 { return int64(c.copies.WeightedSize()) }

// Scope returns the part of the cache for a source. The caller may keep it for as long as [Scope.IsOpen] says so.
func (c *Cache) Scope(from Source) *Scope {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.scopes[from] == nil {
		c.scopes[from] = newScope(c, from)
	}
	return c.scopes[from]
}

// tidy closes the scopes that have not been used since its last call.
func (c *Cache) tidy() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.warned)
	for from, s := range c.scopes {
		if !s.wasUsed.Swap(false) {
			s.close()
			delete(c.scopes, from)
		}
	}
}

// noteRefusal tells the operator why the cache has no copies of some keys, or of any. The caller must hold no lock.
func (c *Cache) noteRefusal(why Refusal) {
	c.Refused.Add(1)
	c.mu.Lock()
	isKnown := c.warned[why]
	c.warned[why] = true
	c.mu.Unlock() // the log may block, and sessions need the lock
	if !isKnown {
		c.log.Warn("cache is set, but controllers do not lend", zap.String("reason", string(why)))
	}
}
