package warmfrom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/oldfleet"
)

// Fleet is the set of memcached servers that this cluster takes over from (warm-from). A miss
// reads through to the old fleet and stores the value. An old value must never undo a write:
//
//  1. A write deletes its key in the old fleet, then executes, then is acknowledged. So the old
//     fleet has only keys that were never written in this cluster.
//  2. A client may write the key between the read of an old value and its storing. So the value is
//     stored with [attune.Op.Fills]: only if the key was not written, or with a version that loses
//     to the write.
//  3. If the delete fails, the whole cluster retires that server before the write is acknowledged,
//     by a marker item (ended). Every read of the old fleet checks for the marker afterwards.
//
// Sessions are parked while they wait for the old fleet, as for an external backend.
type Fleet struct {
	env     *env.Env
	sh      *shard.Shard // the only one: warm-from rules out several
	fleet   *oldfleet.Fleet
	ended   map[*oldfleet.Server]*endedServer
	running sync.WaitGroup

	found, missed, failed atomic.Int64 // lookups in the old fleet, by outcome
	kept                  atomic.Int64 // found items that were stored here
}

// endedServer records whether an old server is retired.
type endedServer struct {
	mark attune.Key // of the marker item that retires it in this cluster
	is   atomic.Bool
	mu   sync.Mutex // held while the item is written
}

const (
	// warmingKey has the addresses of the old fleet while there is one.
	warmingKey = shard.Reserved + "warm-from"
	// fillRounds limits the attempts to store a value if its key is written, or its claim is
	// garbage-collected, meanwhile.
	fillRounds = 8
	// checkEnded is how often the markers of retired servers are checked and restored: they may be
	// evicted or flushed.
	checkEnded = time.Second
)

// Open returns the old fleet of sh, nil without warm-from. It runs before this controller
// serves: it may have to retire the old fleet on its peers, as its own writes would not invalidate it.
func Open(ctx context.Context, e *env.Env, sh *shard.Shard) (_ *Fleet, err error) {
	o := &Fleet{env: e, sh: sh, ended: make(map[*oldfleet.Server]*endedServer)}
	if e.Config.WarmFrom == "" {
		return nil, o.retireAll(ctx)
	}
	o.fleet, err = oldfleet.Open(e.Config.WarmFrom)
	if err != nil {
		return nil, err
	}
	for _, s := range o.fleet.Servers {
		o.ended[s] = &endedServer{mark: sh.Key(shard.Reserved + s.Addr)}
	}
	if err := o.store(ctx, warmingKey, o.addrs()); err != nil {
		o.fleet.Close()
		return nil, err
	}
	o.running.Go(o.maintainMarkers)
	e.Log.Info("misses are looked up in the old fleet, and kept", zap.String("servers", o.addrs()))
	return o, nil
}

// addrs lists the servers.
func (o *Fleet) addrs() string {
	var all []string
	for _, s := range o.fleet.Servers {
		all = append(all, s.Addr)
	}
	return strings.Join(all, ",")
}

// retireAll makes all controllers retire their old fleet, if any: this one has none, so its writes
// would leave stale values there.
func (o *Fleet) retireAll(ctx context.Context) error {
	key := o.sh.Key(warmingKey)
	if !o.sh.Has(key, false) {
		return nil
	}
	it, err := o.sh.Replica.Get(ctx, key, nil, false)
	if err != nil {
		return fmt.Errorf("reading which servers to give up: %w", err)
	}
	for addr := range strings.SplitSeq(string(it.Value), ",") {
		if err := o.store(ctx, shard.Reserved+addr, ""); err != nil {
			return err
		}
	}
	o.env.Log.Warn("this controller has no warm-from, and others have: none of them uses the old fleet any more", zap.ByteString("servers", it.Value))
	_, err = o.write(ctx, []attune.Op{{Verb: attune.Delete, Key: key}})
	return err
}

// Close waits for requests in flight. The controller's context has ended.
func (o *Fleet) Close() {
	o.fleet.Close()
	o.running.Wait()
}

// write executes ops on the engine, and waits.
func (o *Fleet) write(ctx context.Context, ops []attune.Op) ([]attune.Result, error) {
	return o.sh.Write(ctx, o.env.InUse().OpTimeout, ops...)
}

// store sets an internal item, and retries until it succeeds or ctx ends.
func (o *Fleet) store(ctx context.Context, name, value string) error {
	key := o.sh.Key(name)
	for {
		res, err := o.write(ctx, []attune.Op{{Verb: attune.Set, Key: key, Value: []byte(value)}})
		if err == nil && res[0].Status == attune.Stored {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// maintainMarkers maintains the markers of retired servers, and the item that lists all servers.
func (o *Fleet) maintainMarkers() {
	ticks := time.NewTicker(checkEnded)
	defer ticks.Stop()
	for {
		select {
		case <-o.env.Ctx.Done():
			return
		case <-ticks.C:
		}
		used := false
		for s, e := range o.ended {
			if !o.retired(s) {
				used = true
			} else if !o.marked(e) {
				_ = o.retire(s, errors.New("its marker is missing")) // tried again
			}
		}
		if used && !o.sh.Has(o.sh.Key(warmingKey), true) {
			_ = o.store(o.env.Ctx, warmingKey, o.addrs()) // an error: this controller stops
		}
	}
}

func (o *Fleet) marked(e *endedServer) bool { return o.sh.Has(e.mark, true) }

// retired reports whether a server is no longer used.
func (o *Fleet) retired(s *oldfleet.Server) bool {
	e := o.ended[s]
	if !e.is.Load() && o.marked(e) && !e.is.Swap(true) {
		o.env.Log.Warn("an old server is not used any more: another controller has given it up, and its log says why", zap.String("server", s.Addr))
	}
	return e.is.Load()
}

// retire retires a server in the whole cluster. After an error it is not retired, so no key may be
// written that had to be invalidated there.
func (o *Fleet) retire(s *oldfleet.Server, why error) error {
	e := o.ended[s]
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.is.Load() && o.marked(e) {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(o.env.Ctx, cmp.Or(o.env.InUse().OpTimeout, time.Minute), errNotEnded)
	defer cancel()
	if err := o.store(ctx, string(e.mark.Text), ""); err != nil {
		return fmt.Errorf("not executed: %w; %w", why, err)
	}
	if !e.is.Swap(true) {
		o.env.Log.Warn("an old server is not used any more: a written key could not be removed there", zap.String("server", s.Addr), zap.Error(why))
	}
	return nil
}

var errNotEnded = errors.New("timed out telling the other controllers that this server of the old fleet is outdated")

// send sends requests to the servers in use that may have their keys, and merges the responses. The Err of a request is
// the error of its Server; another server may have found the key.
func (o *Fleet) send(requests []oldfleet.Request) {
	asked, of := make([]oldfleet.Request, 0, len(requests)), make([]int, 0, len(requests))
	for i := range requests {
		r := &requests[i]
		r.Found, r.Err = false, nil
		o.fleet.Pick(r.Key, func(s *oldfleet.Server) {
			if !o.retired(s) {
				asked, of = append(asked, oldfleet.Request{Server: s, Verb: r.Verb, Key: r.Key}), append(of, i)
			}
		})
	}
	oldfleet.Do(asked)
	for i := range asked {
		a, r := &asked[i], &requests[of[i]]
		switch {
		case a.Err != nil:
			r.Server, r.Err = a.Server, a.Err
		case a.Found && !r.Found && (a.Verb == oldfleet.Delete || !o.retired(a.Server)): // it may have been retired meanwhile
			r.Found, r.Item = true, a.Item
		}
	}
}

// Has reports whether this cluster has an item for a key, so that the old fleet need not be asked.
func (o *Fleet) Has(key attune.Key) bool { return o.sh.Has(key, false) }

// Warm fetches missing items from the old fleet in the background, stores them, and calls done.
func (o *Fleet) Warm(keys []attune.Key, done func()) {
	o.running.Go(func() {
		o.warm(keys)
		done()
	})
}

// Prepare readies the old fleet for up to 32 writes in the background, and calls done. Bit i of removed is set if the
// key of ops[i] existed there. After an error the ops must not be executed.
func (o *Fleet) Prepare(ops []attune.Op, done func(removed uint32, err error)) {
	o.running.Go(func() { done(o.prepare(ops)) })
}

// warm fetches missing items from the old fleet, and stores them.
func (o *Fleet) warm(keys []attune.Key) {
	for i := range keys {
		o.sh.SetHash(&keys[i])
	}
	if engine, ok := o.sh.Engine.(interface{ Before() attune.Version }); ok {
		o.fill(keys, uint64(engine.Before()), nil)
		return
	}
	o.warmClaimed(keys)
}

// warmClaimed implements warm for engines that cannot issue an old version, as at the ordered levels: it claims each
// key before it reads the value. Only keys that exist in the old fleet are claimed, so that a miss there costs no
// write.
func (o *Fleet) warmClaimed(keys []attune.Key) {
	start, most := time.Now(), o.env.InUse().OpTimeout
	for round := 0; len(keys) > 0 && round < fillRounds; round++ {
		if round > 0 && most > 0 && time.Since(start) >= most {
			return
		}
		looks := make([]oldfleet.Request, len(keys))
		for i, key := range keys {
			looks[i] = oldfleet.Request{Verb: oldfleet.Look, Key: key.Text}
		}
		o.send(looks)
		var claims []attune.Op
		for i := range looks {
			it := o.sh.Replica.Peek(keys[i], false)
			switch {
			case it.Live(o.sh.Engine.Now()):
			case looks[i].Found:
				claims = append(claims, attune.Op{Verb: attune.Get, Mode: attune.Vivify, VivifyTTL: -1, Key: keys[i]})
			case it.Claim() && looks[i].Err == nil:
				// Another session read the value before it was deleted there, and may be about to
				// store it: then this miss would be wrong.
				claims = append(claims, attune.Op{Verb: attune.Delete, Mode: attune.IfCAS, Compare: it.CAS, Key: keys[i]})
			}
			if round == 0 {
				o.count(&looks[i])
			}
		}
		if len(claims) == 0 {
			return
		}
		res, err := o.write(o.env.Ctx, claims)
		if err != nil {
			return
		}
		keys = keys[:0:0]
		var uniques []uint64
		for i := range claims {
			if claims[i].Verb == attune.Get && res[i].Absent {
				keys, uniques = append(keys, claims[i].Key), append(uniques, res[i].Item.CAS)
			}
		}
		keys = o.fill(keys, 0, uniques)
	}
}

// fill fetches values from the old fleet and stores them. With uniques, which are the cas values of the keys' claims, a
// value is stored only if its claim still holds. Otherwise it is stored with the version before. fill returns the keys
// to retry.
func (o *Fleet) fill(keys []attune.Key, before uint64, uniques []uint64) (again []attune.Key) {
	gets := make([]oldfleet.Request, len(keys))
	for i, key := range keys {
		gets[i] = oldfleet.Request{Verb: oldfleet.Get, Key: key.Text}
	}
	o.send(gets)
	var fills []attune.Op
	for i := range gets {
		r := &gets[i]
		if uniques == nil {
			o.count(r)
		}
		op := attune.Op{Verb: attune.Set, Mode: attune.IfCAS | attune.Vivify, Key: keys[i], Compare: before}
		if uniques != nil {
			op.Compare = uniques[i]
		}
		switch {
		case r.Found && len(r.Item.Value) <= o.env.InUse().MaxItemSize:
			op.Value, op.Flags, op.Exptime = r.Item.Value, r.Item.Flags, exptime(r.Item.TTL, o.env.Cluster.Load().WallClock())
		case uniques != nil: // deleted since, or unreachable
			op = attune.Op{Verb: attune.Delete, Mode: attune.IfCAS, Compare: uniques[i], Key: keys[i]}
		default:
			continue
		}
		fills = append(fills, op)
	}
	if len(fills) == 0 {
		return nil
	}
	res, err := o.write(o.env.Ctx, fills)
	if err != nil {
		return nil
	}
	for i := range fills {
		switch {
		case fills[i].Verb != attune.Set:
		case res[i].Status == attune.Stored:
			o.kept.Add(1)
		case uniques != nil && (res[i].Status == attune.NotFound || res[i].Status == attune.Exists):
			again = append(again, fills[i].Key) // there may be an item, or just another claim
		}
	}
	return again
}

// count counts a lookup.
func (o *Fleet) count(r *oldfleet.Request) {
	switch {
	case r.Found:
		o.found.Add(1)
	case r.Err != nil:
		o.failed.Add(1)
	default:
		o.missed.Add(1)
	}
}

// exptime converts a remaining ttl in seconds to a protocol exptime; 0 is no expiry.
func exptime(ttl int64, now time.Time) int64 {
	const longest = 60 * 60 * 24 * 30 // a larger one is unix time
	if ttl > longest {
		return now.Unix() + ttl
	}
	return ttl
}

// prepare readies the old fleet for writes: it copies the items that read-modify-write ops depend on,
// then deletes all keys of ops there. removed reports which existed. After an error the ops must not
// be executed.
func (o *Fleet) prepare(ops []attune.Op) (removed uint32, err error) {
	if ops[0].FlushesPrefix() {
		return 0, errors.New("not executed: the servers of warm-from cannot flush a prefix; finish the move first")
	}
	if ops[0].Verb == attune.Flush {
		return 0, o.flush()
	}
	var needed []attune.Key
	for i := range ops {
		op := &ops[i]
		if op.Blind() || (op.Verb == attune.Delete && op.Mode&(attune.IfCAS|attune.Invalidate|attune.Clear) == 0) {
			continue
		}
		if !o.sh.Has(op.Key, false) {
			needed = append(needed, op.Key)
		}
	}
	if len(needed) > 0 {
		o.warm(needed)
	}
	requests, of := make([]oldfleet.Request, len(ops)), make([]int, len(ops))
	for i := range ops {
		requests[i], of[i] = oldfleet.Request{Verb: oldfleet.Delete, Key: ops[i].Key.Text}, i
	}
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		o.send(requests)
		left := 0
		for i := range requests {
			r := &requests[i]
			if r.Found {
				removed |= 1 << of[i]
			}
			if r.Err == nil {
				continue
			}
			if time.Since(start) > 2*r.Server.Timeout() {
				if err := o.retire(r.Server, r.Err); err != nil {
					return removed, err
				}
			}
			requests[left], of[left] = *r, of[i]
			left++
		}
		requests = requests[:left]
		if left == 0 || o.env.Ctx.Err() != nil {
			return removed, context.Cause(o.env.Ctx)
		}
	}
}

// flush empties the servers immediately, even for a delayed flush, and retires those that refuse.
func (o *Fleet) flush() error {
	var wait sync.WaitGroup
	errs := make([]error, len(o.fleet.Servers))
	for i, s := range o.fleet.Servers {
		wait.Go(func() {
			if o.retired(s) {
				return
			}
			if err := s.Flush(); err != nil {
				errs[i] = o.retire(s, err)
			}
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}
