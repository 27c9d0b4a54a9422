package gossip

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
)

// A joining member copies the data, announces that it serves, and accepts clients once its peers
// know that. Earlier, it would execute commands on keys for which its peers use another owner,
// and two clients could acquire one lock.

const (
	// orphanedAfter is how long a joining member waits for a peer with the data before it
	// concludes that there is none.
	orphanedAfter = 10 * time.Second
	// peerWait is how long a member with data waits for a serving peer.
	peerWait = 2 * time.Second
	// knownAfter is how long a member waits at most until all know that it serves.
	knownAfter = 5 * time.Second
)

// initialSync copies the data of a serving peer, and makes the engine ready.
func (e *Engine) initialSync() {
	k := e.core
	began, loggedAt := time.Now(), time.Now()
	for {
		synced, serves := k.readiness()
		if serves {
			e.log.Info("initial sync complete", zap.Int("items", e.replica.Len()))
			e.untilKnown()
			close(e.ready)
			return
		}
		if !synced {
			done := make(chan error, 1)
			if k.beginSync(done) {
				select {
				case err := <-done:
					if err == nil {
						e.backfill()
						e.fetchAwaited()
						k.endSync()
						continue
					}
					e.log.Warn("state transfer failed; trying another controller", zap.Error(err))
				case <-e.ctx.Done():
					return
				}
				began = time.Now()
			} else if k.orphaned(time.Since(began)) {
				e.log.Warn("no controller of this cluster serves: continuing with local data", zap.Int("items", e.replica.Len()))
				k.endSync()
				continue
			}
		}
		if time.Since(loggedAt) > logWaitEvery {
			loggedAt = time.Now()
			e.log.Warn("not serving yet", zap.Error(e.Health()))
		}
		select {
		case <-time.After(enterEvery):
		case <-e.ctx.Done():
			return
		}
	}
}

// beginSync starts a state transfer from a serving peer, and reports false if there is none.
func (k *core) beginSync(done chan error) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range k.order {
		if p := k.peers[id]; p != nil && p.alive && p.ready && p.lastDigest != 0 {
			k.rec.sync(p, func(err error) { done <- err })
			return true
		}
	}
	return false
}

// orphaned reports whether this member, which has found no serving peer for so long, continues with
// its own data: if it has written before and has a digest of every live neighbour; or later, if it
// is the live member with the lowest id.
func (k *core) orphaned(waited time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	silent, lowest := false, true
	for _, p := range k.peers {
		if p.alive {
			silent = silent || p.neighbour && p.lastDigest == 0
			lowest = lowest && p.id > k.id
		}
	}
	return k.own.seq > 0 && waited > peerWait && !silent || waited > orphanedAfter && lowest
}

// endSync completes the initial sync.
func (k *core) endSync() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.join()
}

// readiness reports whether the initial sync is complete, and whether clients may be served.
func (k *core) readiness() (synced, serves bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.synced, k.serves()
}

// untilKnown returns when all live members agree with this one on which members own keys, or
// after knownAfter: one of them may be unreachable, or still be copying data.
func (e *Engine) untilKnown() {
	for end := time.Now().Add(knownAfter); !e.known() && time.Now().Before(end); {
		select {
		case <-time.After(digestEvery):
		case <-e.ctx.Done():
			return
		}
	}
}

func (e *Engine) known() bool {
	live := *e.owners.live.Load()
	known, expect := slices.Contains(live, e.core.id), 0
	var asking sync.WaitGroup
	answers := make(chan ownersView, len(live))
	for _, m := range e.cluster.Members() {
		switch {
		case m.Self:
			expect = m.Expect
		case !m.Alive:
		case !slices.Contains(live, m.ID):
			known = false // it is still joining
		default:
			asking.Go(func() { answers <- e.ownersView(m.ID, live) })
		}
	}
	asking.Wait()
	close(answers)
	// During bootstrap, members may not have discovered each other yet.
	all := e.returned || len(live) >= expect
	for a := range answers {
		known, all = known && a.agrees, all || a.serves
	}
	return known && all
}

// ownersView is a member's response to the question which members own keys.
type ownersView struct {
	agrees bool // it has the same list of owners
	serves bool // clients, already
}

func (e *Engine) ownersView(id uint64, live []uint64) ownersView {
	ctx, cancel := context.WithTimeout(e.ctx, enterEvery)
	defer cancel()
	owners, serves, ok := e.ownersAt(ctx, id)
	return ownersView{ok && slices.Equal(owners, live), serves}
}

// ownersAt asks a member which members own keys, and whether it serves clients.
func (e *Engine) ownersAt(ctx context.Context, id uint64) (owners []uint64, serves, ok bool) {
	answer, err := e.cluster.Call(ctx, id, callOwners, nil)
	if err != nil {
		return nil, false, false
	}
	r := reader{b: answer}
	serves, owners = r.flag(), r.ids()
	return owners, serves, r.end()
}

// serveOwners answers ownersAt.
func (e *Engine) serveOwners(context.Context, uint64, []byte) ([]byte, error) {
	serves := false
	select {
	case <-e.ready:
		serves = true
	default:
	}
	return appendIDs([]byte{flag(serves)}, *e.owners.live.Load()), nil
}

// Health returns why this controller does not serve its level; nil if it does.
func (e *Engine) Health() error {
	if e.alone() {
		return nil
	}
	if err := e.core.unfit(); err != nil {
		return err
	}
	select {
	case <-e.ready:
		return e.replica.Queue().Stuck()
	default:
		return errors.New("announcing readiness to the other controllers")
	}
}

// unfit is why this controller must execute no commands, neither of clients nor of peers.
func (k *core) unfit() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case !k.synced:
		return errors.New("initial sync in progress: copying the data of the cluster")
	case k.skewed.Load():
		return errSkewed
	case k.gc.lagging():
		return errors.New("catching up after an absence in which peers collected tombstones")
	}
	return nil
}

var errSkewed = errors.New("clock skew: this controller's clock is too far ahead of the others'; set it (NTP), then restart, or raise max-skew")
