package controller

import (
	"bytes"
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
	"github.com/attunekv/attune/internal/oldfleet"
)

// oldFleet is the memcached servers that this cluster takes over from (warm-from). What is
// missing here is fetched there and kept. A value there must never undo a write here:
//
//  1. Whoever writes a key removes it there first, then writes it here, then acknowledges.
//     So what is still there belongs to a key that nobody has written here.
//  2. Between reading a value there and keeping it here somebody may write the key. So it
//     is kept as [attune.Op.Fills] says: only if nobody has, or with a version that loses
//     to theirs.
//  3. A server where a key cannot be removed is given up, by the whole cluster, before the
//     write is acknowledged: an item that names it says so (ended). All who read there look
//     for that item after they have read.
//
// Sessions wait for it as they do for a backend outside this process, parked.
type oldFleet struct {
	n       *Node
	fleet   *oldfleet.Fleet
	ended   map[*oldfleet.Server]*endedServer
	running sync.WaitGroup

	found, missed, failed atomic.Int64 // keys looked up there, by what came of it
	kept                  atomic.Int64 // of those found
}

// endedServer is whether a server is still believed.
type endedServer struct {
	mark attune.Key // of the item that says no, in this cluster
	is   atomic.Bool
	mu   sync.Mutex // held while the item is written
}

const (
	// reserved opens the keys of items that are the controllers' own. Clients of the text
	// protocol cannot send it in a way that is documented, and listings leave them out.
	reserved = "\x00attune "
	// warmingKey has the addresses of the old fleet while there is one.
	warmingKey = reserved + "warm-from"
	// fillRounds is how often it is tried to keep a value, if others write its key or
	// what notes the attempt is collected meanwhile.
	fillRounds = 8
	// checkEnded is how often it is seen to that the items of ended servers are there:
	// they may be evicted or flushed.
	checkEnded = time.Second
)

func isReserved(key []byte) bool { return bytes.HasPrefix(key, []byte(reserved)) }

// openOldFleet comes before this node serves: it may have to tell the others that the old
// fleet has ended, as writes here do not reach it.
func (n *Node) openOldFleet(ctx context.Context) error {
	if n.keeper.Load() != nil {
		return nil
	}
	if n.cfg.WarmFrom == "" {
		return n.endOldFleet(ctx)
	}
	fleet, err := oldfleet.Open(n.cfg.WarmFrom)
	if err != nil {
		return err
	}
	o := &oldFleet{n: n, fleet: fleet, ended: make(map[*oldfleet.Server]*endedServer)}
	for _, s := range fleet.Servers {
		e := &endedServer{mark: attune.Key{Text: []byte(reserved + s.Addr)}}
		n.route(&e.mark)
		o.ended[s] = e
	}
	if err := o.store(ctx, warmingKey, o.addrs()); err != nil {
		fleet.Close()
		return err
	}
	o.running.Go(o.watch)
	n.old = o
	n.log.Info("misses are looked up in the old fleet, and kept", zap.String("servers", o.addrs()))
	return nil
}

// addrs lists the servers.
func (o *oldFleet) addrs() string {
	var all []string
	for _, s := range o.fleet.Servers {
		all = append(all, s.Addr)
	}
	return strings.Join(all, ",")
}

// endOldFleet has all controllers give up the old fleet that they have, if any: this one
// has none, so writes here leave old values there.
func (n *Node) endOldFleet(ctx context.Context) error {
	key := attune.Key{Text: []byte(warmingKey)}
	sh := n.route(&key)
	if !n.has(key, false) {
		return nil
	}
	it, err := sh.replica.Get(ctx, key, nil, false)
	if err != nil {
		return fmt.Errorf("reading which servers to give up: %w", err)
	}
	o := &oldFleet{n: n}
	for addr := range strings.SplitSeq(string(it.Value), ",") {
		if err := o.store(ctx, reserved+addr, ""); err != nil {
			return err
		}
	}
	n.log.Warn("this controller has no warm-from, and others have: none of them uses the old fleet any more", zap.ByteString("servers", it.Value))
	_, err = o.write(ctx, sh, []attune.Op{{Verb: attune.Delete, Key: key}})
	return err
}

// close waits for what is under way. The node's context has ended.
func (o *oldFleet) close() {
	o.fleet.Close()
	o.running.Wait()
}

// write has the engine execute ops, and waits.
func (o *oldFleet) write(ctx context.Context, sh *shard, ops []attune.Op) ([]attune.Result, error) {
	return sh.write(ctx, o.n.inUse().OpTimeout, ops...)
}

// store sets an item of the controllers' own, and tries again until it is there or ctx ends.
func (o *oldFleet) store(ctx context.Context, name, value string) error {
	key := attune.Key{Text: []byte(name)}
	sh := o.n.route(&key)
	for {
		res, err := o.write(ctx, sh, []attune.Op{{Verb: attune.Set, Key: key, Value: []byte(value)}})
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

// watch sees to the items that name ended servers, and to the one that names all.
func (o *oldFleet) watch() {
	ticks := time.NewTicker(checkEnded)
	defer ticks.Stop()
	for {
		select {
		case <-o.n.ctx.Done():
			return
		case <-ticks.C:
		}
		used := false
		for s, e := range o.ended {
			if !o.over(s) {
				used = true
			} else if !o.marked(e) {
				_ = o.end(s, errors.New("the item that says so is gone")) // tried again
			}
		}
		if used && !o.n.has(attune.Key{Text: []byte(warmingKey)}, true) {
			_ = o.store(o.n.ctx, warmingKey, o.addrs()) // an error: this node ends
		}
	}
}

func (o *oldFleet) marked(e *endedServer) bool { return o.n.has(e.mark, true) }

// has reports whether a key has an item here.
func (n *Node) has(key attune.Key, bump bool) bool {
	it := n.route(&key).replica.Peek(key, bump)
	return it.Live(n.now())
}

// over reports whether a server is not believed any more.
func (o *oldFleet) over(s *oldfleet.Server) bool {
	e := o.ended[s]
	if !e.is.Load() && o.marked(e) && !e.is.Swap(true) {
		o.n.log.Warn("an old server is not used any more: another controller has given it up, and its log says why", zap.String("server", s.Addr))
	}
	return e.is.Load()
}

// end has the whole cluster give up a server. An error: it has not, so nothing may be written
// that the server was to be told of.
func (o *oldFleet) end(s *oldfleet.Server, why error) error {
	e := o.ended[s]
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.is.Load() && o.marked(e) {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(o.n.ctx, cmp.Or(o.n.inUse().OpTimeout, time.Minute), errNotEnded)
	defer cancel()
	if err := o.store(ctx, string(e.mark.Text), ""); err != nil {
		return fmt.Errorf("not executed: %w; %w", why, err)
	}
	if !e.is.Swap(true) {
		o.n.log.Warn("an old server is not used any more: a written key could not be removed there", zap.String("server", s.Addr), zap.Error(why))
	}
	return nil
}

var errNotEnded = errors.New("timed out telling the other controllers that this server of the old fleet is outdated")

// ask has requests carried out by the servers that may have their keys and are believed,
// and sums up the answers. An Err is that of Server; another may have found something.
func (o *oldFleet) ask(requests []oldfleet.Request) {
	asked, of := make([]oldfleet.Request, 0, len(requests)), make([]int, 0, len(requests))
	for i := range requests {
		r := &requests[i]
		r.Found, r.Err = false, nil
		o.fleet.Pick(r.Key, func(s *oldfleet.Server) {
			if !o.over(s) {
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
		case a.Found && !r.Found && (a.Verb == oldfleet.Delete || !o.over(a.Server)): // it may have been given up meanwhile
			r.Found, r.Item = true, a.Item
		}
	}
}

// bring fetches items that are missing here, and keeps them.
func (o *oldFleet) bring(keys []attune.Key) {
	byShard := make(map[*shard][]attune.Key)
	for _, key := range keys {
		sh := o.n.route(&key)
		byShard[sh] = append(byShard[sh], key)
	}
	for sh, keys := range byShard {
		if engine, ok := sh.engine.(interface{ Before() attune.Version }); ok {
			o.fill(sh, keys, uint64(engine.Before()), nil)
			continue
		}
		o.bringClaimed(sh, keys)
	}
}

// bringClaimed is bring where replicas decide in one order. Only what is in the old fleet is
// claimed, so that a miss there costs no write.
func (o *oldFleet) bringClaimed(sh *shard, keys []attune.Key) {
	start, most := time.Now(), o.n.inUse().OpTimeout
	for round := 0; len(keys) > 0 && round < fillRounds && (round == 0 || most == 0 || time.Since(start) < most); round++ {
		looks := make([]oldfleet.Request, len(keys))
		for i, key := range keys {
			looks[i] = oldfleet.Request{Verb: oldfleet.Look, Key: key.Text}
		}
		o.ask(looks)
		var claims []attune.Op
		for i := range looks {
			it := sh.replica.Peek(keys[i], false)
			switch {
			case it.Live(o.n.now()):
			case looks[i].Found:
				claims = append(claims, attune.Op{Verb: attune.Get, Mode: attune.Vivify, VivifyTTL: -1, Key: keys[i]})
			case it.Claim() && looks[i].Err == nil:
				// Somebody has read the value before it was removed there, and may be about to
				// keep it: then this miss would have been none.
				claims = append(claims, attune.Op{Verb: attune.Delete, Mode: attune.IfCAS, Compare: it.CAS, Key: keys[i]})
			}
			if round == 0 {
				o.count(&looks[i])
			}
		}
		if len(claims) == 0 {
			return
		}
		res, err := o.write(o.n.ctx, sh, claims)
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
		keys = o.fill(sh, keys, 0, uniques)
	}
}

// fill fetches values and keeps them, each if its claim holds, or with the version before.
// It returns the keys that are to be tried again.
func (o *oldFleet) fill(sh *shard, keys []attune.Key, before uint64, uniques []uint64) (again []attune.Key) {
	gets := make([]oldfleet.Request, len(keys))
	for i, key := range keys {
		gets[i] = oldfleet.Request{Verb: oldfleet.Get, Key: key.Text}
	}
	o.ask(gets)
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
		case r.Found && len(r.Item.Value) <= o.n.inUse().MaxItemSize:
			op.Value, op.Flags, op.Exptime = r.Item.Value, r.Item.Flags, exptime(r.Item.TTL, o.n.cluster.Load().WallClock())
		case uniques != nil: // removed since, or out of reach
			op = attune.Op{Verb: attune.Delete, Mode: attune.IfCAS, Compare: uniques[i], Key: keys[i]}
		default:
			continue
		}
		fills = append(fills, op)
	}
	if len(fills) == 0 {
		return nil
	}
	res, err := o.write(o.n.ctx, sh, fills)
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
func (o *oldFleet) count(r *oldfleet.Request) {
	switch {
	case r.Found:
		o.found.Add(1)
	case r.Err != nil:
		o.failed.Add(1)
	default:
		o.missed.Add(1)
	}
}

// exptime is how a command says that an item has ttl seconds left; 0 is for ever.
func exptime(ttl int64, now time.Time) int64 {
	const longest = 60 * 60 * 24 * 30 // a larger one is unix time
	if ttl > longest {
		return now.Unix() + ttl
	}
	return ttl
}

// prepare makes the old fleet ready for writes here: what ops are decided on is brought
// over, and then none of their keys is left there. removed says which were there. An error:
// the ops must not be executed.
func (o *oldFleet) prepare(ops []attune.Op) (removed uint32, err error) {
	if ops[0].FlushesPrefix() {
		return 0, errors.New("not executed: the servers of warm-from cannot flush a prefix; finish the move first")
	}
	if ops[0].Verb == attune.Flush {
		return 0, o.flush()
	}
	var needed []attune.Key
	for i := range ops {
		op := &ops[i]
		if op.Blind() || op.Verb == attune.Delete && op.Mode&(attune.IfCAS|attune.Invalidate|attune.Clear) == 0 {
			continue
		}
		if !o.n.has(op.Key, false) {
			needed = append(needed, op.Key)
		}
	}
	if len(needed) > 0 {
		o.bring(needed)
	}
	requests, of := make([]oldfleet.Request, len(ops)), make([]int, len(ops))
	for i := range ops {
		requests[i], of[i] = oldfleet.Request{Verb: oldfleet.Delete, Key: ops[i].Key.Text}, i
	}
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		o.ask(requests)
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
				if err := o.end(r.Server, r.Err); err != nil {
					return removed, err
				}
			}
			requests[left], of[left] = *r, of[i]
			left++
		}
		if requests = requests[:left]; left == 0 || o.n.ctx.Err() != nil {
			return removed, context.Cause(o.n.ctx)
		}
	}
}

// flush empties the servers, at once though the flush here may be a delayed one, and gives
// up those that refuse.
func (o *oldFleet) flush() error {
	var wait sync.WaitGroup
	errs := make([]error, len(o.fleet.Servers))
	for i, s := range o.fleet.Servers {
		wait.Go(func() {
			if o.over(s) {
				return
			}
			if err := s.Flush(); err != nil {
				errs[i] = o.end(s, err)
			}
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}

// oldServer is what this node knows of a server of the old fleet.
type oldServer struct {
	addr     string
	up, used bool // it answers; it is still believed
	errors   int64
}

func (o *oldFleet) servers() (all []oldServer) {
	for _, s := range o.fleet.Servers {
		all = append(all, oldServer{s.Addr, !s.Down(), !o.over(s), s.Errors()})
	}
	return all
}
