package warmfrom

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/servers/oldfleet"
	"github.com/attunekv/attune/replica/values"
)

// This file decides in which phase a controller begins, and handles the items that the cluster had before the move. Passing
// hides such items, and after the takeover they would hide newer values of the old servers.

const (
	// fewItems is how many items of the move passing may hide, where it may hide any. With more, clients rely on them.
	fewItems = 1000
	// countTimeout bounds the search for them, which a start or a reload waits for.
	countTimeout = 10 * time.Second
	// removeTimeout bounds their removal, which reads the keys of all namespaces.
	removeTimeout = 10 * time.Minute
)

// errInUse refuses a reload. A controller that starts waits instead, as its clients need their items.
var errInUse = errors.New("the cluster holds items of the clients of warm-from, which the values of the old servers would replace: " +
	"if they can be lost, flush them and reload again; if they belong to another application, give the new one a namespace")

// phase is how a controller treats the old servers when it gets the setting.
type phase int

const (
	waiting phase = iota // see wait.go
	passing
	fetching
)

// choosePhase returns the phase of a controller, given that the cluster is not bound to its list. Only a start can wait.
// former is the fleet that a reload replaces, or nil.
func (o *Fleet) choosePhase(ctx context.Context, former *Fleet) (phase, error) {
	if o.hasTakenOver(ctx) {
		return fetching, nil
	}
	o.passage.on.Store(true)
	starts := !o.env.Opened.Load()
	all, _ := o.tell(ctx, ask, stepTimeout) // a takeover may be in progress, or a flush may just have removed the item at boundKey
	notWaiting := slices.DeleteFunc(slices.Clone(all), func(p progress) bool { return p.Waits })
	peerPasses, peerWaits := len(notWaiting) > 1, len(notWaiting) < len(all)
	switch {
	case anyTakesOver(all):
		return fetching, nil
	case peerPasses:
		return passing, nil
	}
	newest := o.countHidden(ctx)
	if !starts {
		if o.hidden > 0 && !o.mayHide(former) {
			return 0, errInUse
		}
		return passing, nil
	}
	passed := o.root.Replica.Peek(o.root.Key(passedKey), false)
	hidesNothingNew := o.hidden == 0 || (o.hidden <= fewItems && wereHidden(passed, o.Namespace(), newest))
	goesOnPassing := o.hasPassed() && hidesNothingNew
	switch {
	case goesOnPassing && !peerWaits:
		return passing, nil
	case o.areStopped(ctx):
		o.foundStopped.Store(true)
		return waiting, nil
	case o.hidden > 0, peerWaits:
		return waiting, nil
	}
	return passing, nil
}

// mayHide reports whether a reload can hide the items of the cluster without bringing back values that they have replaced.
// That is so if former hides them already, or if they were written while the same servers were stopped, and so empty.
func (o *Fleet) mayHide(former *Fleet) bool {
	if former == nil || o.hidden > fewItems {
		return false
	}
	hidesThem := former.Passes() && former.Namespace() == o.Namespace()
	wereEmpty := former.foundStopped.Load() && former.list == o.list
	return hidesThem || wereEmpty
}

// countHidden sets o.hidden, and returns the newest version among the items that it has counted. The local shards come first,
// as they need no peer.
func (o *Fleet) countHidden(ctx context.Context) (newest attune.Version) {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	for sh := range o.shards() {
		keys, _ := o.findHidden(ctx, sh) // the takeover looks again
		o.hidden += len(keys)
		for _, key := range keys {
			newest = max(newest, sh.Replica.Peek(key, false).Version)
		}
	}
	if o.hidden > 0 || !o.env.Config.Sharded() {
		return newest
	}
	_ = o.scanCluster(ctx, func(key []byte, it attune.Item) bool {
		if o.fleet.Namespace.Contains(key) {
			o.hidden++
			newest = max(newest, it.Version)
		}
		return o.hidden <= fewItems
	})
	return newest
}

// hasTakenOver reports whether an internal item shows that the first phase has ended.
func (o *Fleet) hasTakenOver(ctx context.Context) bool {
	if b, _ := o.readBinding(ctx); b.own {
		return true
	}
	return slices.ContainsFunc(o.fleet.Servers, o.retired) || o.earlierReleaseFetches(ctx)
}

// earlierReleaseFetches reports whether the stored move has no first phase: the item of [unboundKey] names one of the servers.
func (o *Fleet) earlierReleaseFetches(ctx context.Context) bool {
	unbound, _ := o.read(ctx, unboundKey)
	announced := serversIn(string(unbound.Value))
	return slices.ContainsFunc(o.fleet.Servers, func(s *oldfleet.Server) bool { return slices.Contains(announced, s.Addr) })
}

// findHidden returns keys of the move that a local shard holds. It stops when it has more than fewItems.
func (o *Fleet) findHidden(ctx context.Context, sh *shard.Shard) (keys []attune.Key, err error) {
	now := sh.Engine.Now()
	err = sh.Replica.Scan(ctx, func(key []byte, it attune.Item) bool {
		if o.fleet.Namespace.Contains(key) && !shard.IsReserved(key) && it.Live(now) {
			keys = append(keys, sh.Key(string(key)))
		}
		return len(keys) <= fewItems
	})
	if errors.Is(err, values.ErrNoScan) {
		return nil, nil
	}
	return keys, err
}

// removeHidden deletes the items of the move in the local shards, and returns when they can be fetched from the old servers.
func (o *Fleet) removeHidden(ctx context.Context) error {
	for sh := range o.shards() {
		for more := true; more && !o.passage.isEnding(); {
			keys, err := o.findHidden(ctx, sh)
			if err == nil {
				err = o.remove(ctx, sh, keys)
			}
			if err != nil {
				return fmt.Errorf("removing the items that the cluster had before the move: %w", err)
			}
			more = len(keys) > fewItems
		}
	}
	return o.outlastRemovals(ctx)
}

// remove deletes keys in a shard, unless the cluster takes over: their items may be newer than the takeover then.
func (o *Fleet) remove(ctx context.Context, sh *shard.Shard, keys []attune.Key) error {
	if len(keys) == 0 || !o.passage.enter() {
		return nil
	}
	defer o.passage.inFlight.Done()
	for batch := range slices.Chunk(keys, shard.BatchSize) {
		var deletes []attune.Op
		for _, key := range batch {
			deletes = append(deletes, attune.Op{Verb: attune.Delete, Key: key})
		}
		results, err := o.write(ctx, sh, deletes)
		for i := range results {
			o.passage.noteRemoval(max(results[i].Item.Version.Millis(), sh.Engine.Now()))
		}
		if err == nil {
			err = firstFailure(results)
		}
		if err != nil {
			return err
		}
	}
	o.env.Log.Info("removed items that the cluster had before the move", zap.Int("items", len(keys)))
	return nil
}

// outlastRemovals waits at causal and eventual, where a fetched item gets a version from some seconds ago, and would lose to a
// recent delete or flush.
func (o *Fleet) outlastRemovals(ctx context.Context) error {
	const margin = 100 * time.Millisecond
	for sh := range o.shards() {
		engine, gossips := sh.Engine.(gossiper)
		for gossips && engine.Before().Millis() <= o.passage.lastRemoval()+margin.Milliseconds() {
			if !sleep.For(ctx, margin) {
				return context.Cause(ctx)
			}
		}
	}
	return nil
}
