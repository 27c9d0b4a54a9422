package cluster

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// promiseFor is how long a promise lasts. A founder is a controller that bootstraps a cluster. A controller that
// has promised to support one founder supports no other for that time, itself included.
const promiseFor = 5 * time.Second

// bootstrap is the state of this controller in the bootstrap of a cluster.
type bootstrap struct {
	refusal atomic.Pointer[string] // why the last request of a running Enter has failed

	mu            sync.Mutex
	running       bool      // this controller is collecting promises, or has received all of them
	promisedTo    uint64    // the founder that this controller has promised to support
	promisedUntil time.Time // when that promise expires
}

// begin starts a bootstrap and returns true, unless this controller has promised to support another founder.
func (b *bootstrap) begin() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running = !time.Now().Before(b.promisedUntil)
	return b.running
}

// end ends the bootstrap of this controller, if one runs.
func (b *bootstrap) end() {
	b.mu.Lock()
	b.running = false
	b.mu.Unlock()
}

// promise promises to support the founder to, or returns the reason for refusing, as a phrase to put after this
// controller's name. self is this controller. member is the name of a live member of a cluster, or "".
func (b *bootstrap) promise(to uint64, self *identity, member string) (refusal string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch now := time.Now(); {
	case self.hash.Load() != 0: // read under the lock: setCluster sets the hash before it ends the bootstrap
		return "belongs to a cluster"
	case member != "":
		return "found a cluster, through " + member
	case b.running:
		return "is bootstrapping a cluster itself"
	case b.promisedTo != to && now.Before(b.promisedUntil):
		return fmt.Sprintf("has promised to support %016x", b.promisedTo)
	default:
		b.promisedTo, b.promisedUntil = to, now.Add(promiseFor)
		return ""
	}
}
