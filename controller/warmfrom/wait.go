package warmfrom

import (
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/servers/oldfleet"
)

// A cluster that starts empty, and finds all old servers stopped, cannot tell why. It may have lost the record of its
// takeover, and the servers are stopped for good. Or the move lies ahead, and they are mistyped, or down for a moment. So it
// neither passes commands nor gives the servers up: it waits, and serves as if it had no warm-from.
//
// A server that is only out of reach is no reason to wait. It may return with its items, and so undo the writes of the wait.
//
// A controller that starts with items of the move waits as well, until they are gone: older values would replace them.

const (
	// passedKey is the key of an item that shows that the cluster has passed commands, and has kept its data since. Each
	// controller stores it when it begins to pass. Its flags are the result of passedFlags.
	passedKey = shard.Reserved + "warm-from-passed"
	// startAllowance is how long a controller that starts gives the old servers to start as well.
	startAllowance = time.Second
	// recountAfter is the pause after the cluster was found to hold items, as the search for them is expensive.
	recountAfter = 30 * time.Second
)

const (
	waitsForServers = "no server of warm-from was running at the start, so the cluster serves its own items until one of them holds an item: " +
		"remove warm-from if the move is over, and otherwise correct it or start the servers"
	servesSeparately = "the servers of warm-from are not used, and commands are not passed to them, as the cluster holds items of their clients: " +
		"remove warm-from if the move is over, and otherwise flush the items that its clients have stored in the cluster"
)

// Waits reports whether the move has not begun, so that commands must not use o. o may be nil.
func (o *Fleet) Waits() bool { return o != nil && o.waits }

// whyItWaits returns the first warning of a controller that waits.
func (o *Fleet) whyItWaits() string {
	switch {
	case o.foundStopped.Load():
		return waitsForServers
	case o.hidden > 0:
		return servesSeparately
	}
	return "commands are not passed to the servers of warm-from yet, as another controller waits: see its warning"
}

// notePassing stores the item at passedKey, and reports whether that has succeeded.
func (o *Fleet) notePassing() bool {
	res, err := o.write(o.ctx, o.root, []attune.Op{{Verb: attune.Set, Key: o.root.Key(passedKey), Flags: passedFlags(o.Namespace())}})
	return err == nil && res[0].Status == attune.Stored
}

// passedFlags returns a checksum of the namespace of a move. It is never 0.
func passedFlags(move namespace.Prefix) uint32 { return max(crc32.ChecksumIEEE([]byte(move)), 1) }

// wereHidden reports whether passed, the item at passedKey, shows that the items of a move were hidden before this start, too.
// newest is the newest of their versions.
func wereHidden(passed attune.Item, move namespace.Prefix, newest attune.Version) bool {
	if passed.Flags == 0 { // release 0.10.0 has stored it, only once, and so perhaps for an earlier move
		return true
	}
	coversMove := passed.Flags == passedFlags("") || passed.Flags == passedFlags(move)
	return coversMove && newest < passed.Version
}

// hasPassed reports whether the cluster remembers a first phase.
func (o *Fleet) hasPassed() bool { return o.root.Has(o.root.Key(passedKey), false) }

// areStopped reports whether all servers are stopped, and stay so for startAllowance.
func (o *Fleet) areStopped(ctx context.Context) bool {
	for began := time.Now(); time.Since(began) < startAllowance; {
		if slices.ContainsFunc(o.fleet.Servers, (*oldfleet.Server).MayRun) {
			return false
		}
		if !sleep.For(ctx, startAllowance/10) {
			break
		}
	}
	return true
}

// Wait calls reopen when the move has to begin, and returns after [Fleet.Stop]. reopen replaces o as a reload does.
func (o *Fleet) Wait(reopen func() error) {
	var recountAt time.Time
	for sleep.For(o.ctx, markersEvery) {
		if !o.env.Opened.Load() {
			continue
		}
		follows := o.peerPasses() || o.hasTakenOver(o.ctx)
		if !follows && (time.Now().Before(recountAt) || !o.serversHoldItems()) {
			continue
		}
		if err := reopen(); err != nil && o.ctx.Err() == nil {
			text := servesSeparately
			if errors.Is(err, errInUse) {
				o.foundStopped.Store(false) // from now on, the servers get values that the cluster's writes do not replace
			} else {
				text = "the move with warm-from cannot begin: " + err.Error()
			}
			if *o.mistake.Swap(&text) != text {
				o.env.Log.Warn(text)
			}
			recountAt = time.Now().Add(recountAfter)
		}
	}
}

// peerPasses reports whether a peer passes commands to the same servers.
func (o *Fleet) peerPasses() bool {
	c := o.env.Cluster.Load()
	return c != nil && slices.ContainsFunc(c.Members(), func(m members.Member) bool { return m.Alive && m.Move == o.move() })
}

// serversHoldItems reports whether some old server holds an item. A response alone would not do: a server that has merely come up
// again with its machine has no clients, and stays empty.
func (o *Fleet) serversHoldItems() bool {
	var found atomic.Bool
	var asking sync.WaitGroup
	for _, s := range o.fleet.Servers {
		asking.Go(func() {
			if s.HoldsItems(o.ctx) {
				found.Store(true)
			}
		})
	}
	asking.Wait()
	return found.Load()
}
