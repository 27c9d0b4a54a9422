package core

import (
	"errors"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
)

// BeginSync starts the initial sync from a serving neighbour, and reports false if there is none. done
// is called at its end, under the mutex. Neighbours take turns, as one may count as alive and yet not respond.
func (k *Core) BeginSync(done func(error)) bool {
	k.lockWhole()
	defer k.mu.Unlock()
	next, _ := slices.BinarySearch(k.peers.Order, k.syncedFrom+1)
	for _, id := range slices.Concat(k.peers.Order[next:], k.peers.Order[:next]) {
		if p := k.peers.ByID[id]; p != nil && p.Reporting() && p.Ready {
			k.rec.Sync(p, func(err error) {
				k.syncedFrom = id
				done(err)
			})
			return true
		}
	}
	return false
}

// EndSync completes the initial sync: this member may write from now on.
func (k *Core) EndSync() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.pickNode()
	k.state.Synced = true
}

// pickNode gives the clock node bits that no peer uses, if any are left. Those of a member that is out of reach show
// only in its versions.
func (k *Core) pickNode() {
	if node, ok := k.peers.FreeNode(hlc.VersionAt(k.clock.Now()), k.state.NodeUse()); ok {
		k.clock.Node = node
	}
}

const (
	// orphanedAfter is how long a joining member waits for a peer with the data before it
	// concludes that there is none.
	orphanedAfter = 10 * time.Second
	// peerWait is how long a member with data waits for a serving peer.
	peerWait = 2 * time.Second
)

// Orphaned reports whether this member, which has waited in vain for a serving peer, should continue with its own
// data. It should in three cases:
//
//   - after peerWait, if it has written before and has a digest of every live neighbour;
//   - after orphanedAfter, if it is the live member with the lowest id;
//   - after twice orphanedAfter, if it has a digest of every live neighbour.
func (k *Core) Orphaned(waited time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	silent, lowest := false, true
	for _, p := range k.peers.ByID {
		if p.Alive {
			silent = silent || (p.Neighbour && p.LastDigest == 0)
			lowest = lowest && p.ID > k.id
		}
	}
	if k.state.Written() > 0 && waited > peerWait && !silent {
		return true
	}
	if waited > orphanedAfter && lowest {
		return true
	}
	// The member with the lowest id may never serve, for example if it has resigned and waits for its successor.
	return waited > 2*orphanedAfter && !silent
}

// Readiness reports whether the initial sync is complete, and whether clients may be served.
func (k *Core) Readiness() (synced, serves bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.Synced, k.serves()
}

// serves reports whether this member may serve clients.
func (k *Core) serves() bool {
	return k.state.Synced && !k.clock.Skewed() && !k.gc.Lagging() && k.away.since == 0
}

// Unfit returns why this controller must not execute commands of clients or peers, or nil if it may.
func (k *Core) Unfit() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case !k.state.Synced:
		return errors.New("initial sync in progress: copying the data of the cluster")
	case k.clock.Skewed():
		return ErrSkewed
	case k.gc.Lagging():
		return errors.New("catching up after an absence in which peers collected tombstones")
	}
	return nil
}

// Unreplicated returns how many local writes the most advanced live peer lacks; 0 if there is no such peer.
func (k *Core) Unreplicated() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	has, alive := uint64(0), false
	for _, p := range k.peers.ByID {
		if p.Reporting() {
			has, alive = max(has, p.Has(k.id)), true
		}
	}
	if !alive {
		return 0
	}
	return k.state.Written() - min(has, k.state.Written())
}

// Leave makes digests report this member as not serving, so that its peers no longer treat it as an owner. It returns
// the neighbours that may still forward ops to it.
func (k *Core) Leave() (ids []uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.leaving = true
	for _, p := range k.peers.Near {
		if p.Reporting() && k.clock.Mono()-p.LastDigest < peers.Silence {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// Announce sends a digest to a peer. It reports true if the peer has all local writes or does not serve.
func (k *Core) Announce(id uint64) (replicated bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.peers.ByID[id]
	if p == nil {
		return true
	}
	k.digestTo(p)
	return !p.Ready || p.Has(k.id) >= k.state.Written()
}
