package admin

import (
	"bufio"
	"cmp"
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica"
)

const (
	// feedBuffer is how many events of all shards are queued for one client, so that they share a
	// write.
	feedBuffer = 64
	// movedEvery is how often a watch checks that its shards are still local, and how long it waits before it
	// resubscribes.
	movedEvery = 250 * time.Millisecond
	// maxPeerWatches bounds the watches that are served for peers, so that streams remain available for state
	// transfers.
	maxPeerWatches = 32
)

// watchMessage is an event or, without one, a heartbeat. The first message confirms that the watch
// has begun.
type watchMessage struct {
	Event *WatchEvent
	Lost  uint64 // the number of events that were dropped before this message
}

// watchLocal passes the changes of local shards to send, until one of them moves away. idle is true
// if no other event is queued.
func (a *Server) watchLocal(ctx context.Context, l *listing, send func(w watchMessage, idle bool) error) error {
	engines, numbers := make(map[*replica.Replica]consistency.Engine), make(map[*replica.Replica]int)
	for _, shard := range l.Shards {
		sh := a.local(shard)
		if sh == nil {
			return errMoved
		}
		engines[sh.Replica], numbers[sh.Replica] = sh.Engine, shard
	}
	watch := replica.NewWatch(string(l.Prefix), watchBuffer, slices.Collect(maps.Keys(engines))...)
	defer watch.Close()
	beat, check := time.Tick(watchHeartbeat), time.Tick(movedEvery)
	err := send(watchMessage{}, true)
	for err == nil {
		select {
		case ev := <-watch.Events():
			if a.isStray(&ev, numbers[ev.From]) {
				err = send(watchMessage{Lost: ev.Lost}, len(watch.Events()) == 0)
				continue
			}
			w := watchMessage{a.describe(engines[ev.From], &ev), ev.Lost}
			w.Event.Shard = numbers[ev.From]
			err = send(w, len(watch.Events()) == 0)
		case <-beat:
			err = send(watchMessage{Lost: watch.Lost()}, true)
		case <-check:
			for r, shard := range numbers {
				if sh := a.local(shard); sh == nil || sh.Replica != r {
					return errMoved
				}
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return err
}

// isStray reports whether an event concerns an item that no client looks for in that shard: the copy of a migration, or its original
// after the cutover.
func (a *Server) isStray(ev *replica.Event, shard int) bool {
	return shard > 0 && ev.Verb != replica.VerbFlush && ev.Key != "" && a.c.Sharding().Number([]byte(ev.Key)) != shard
}

// sendChanges is watchLocal for a peer.
func (a *Server) sendChanges(ctx context.Context, l *listing, w io.Writer) error {
	defer a.peerWatches.Add(-1)
	if a.peerWatches.Add(1) > maxPeerWatches {
		return fmt.Errorf("%s serves %d watches of its peers already", a.o.Name, maxPeerWatches)
	}
	out := gob.NewEncoder(w)
	return a.watchLocal(ctx, l, func(ev watchMessage, idle bool) error {
		if err := out.Encode(ev); err != nil || !idle {
			return err
		}
		return w.(interface{ Flush() error }).Flush()
	})
}

// feed collects the changes of all shards for one client, with one watch per controller.
type feed struct {
	a       *Server
	prefix  []byte
	events  chan watchMessage
	running *sync.WaitGroup
}

// subscribe begins to watch shards, or all shards if the first number is 0. It returns when all watches have begun or
// failed, with an error if any has failed. Failed watches are retried until ctx ends.
func (f *feed) subscribe(ctx context.Context, shards []int) (err error) {
	byHolder := map[uint64][]int{0: shards} // 0 is this controller
	if s := f.a.c.Sharding(); s != nil {
		clear(byHolder)
		all := s.Numbers()
		if shards[0] == 0 {
			f.running.Go(func() { f.followKeyspaces(ctx, s, all) })
		}
		at := f.servingAt(ctx, s)
		for _, shard := range all {
			if shards[0] == 0 || slices.Contains(shards, shard) {
				byHolder[at[shard]] = append(byHolder[at[shard]], shard)
			}
		}
	}
	begun := make(chan error, len(byHolder))
	for holder, shards := range byHolder {
		f.running.Go(func() { f.follow(ctx, holder, shards, begun) })
	}
	for range byHolder {
		err = cmp.Or(err, <-begun)
	}
	return err
}

// followKeyspaces subscribes to the shards that keyspace changes create. known lists the shards that are already
// watched. It reports each cutover as a loss, as the last events before it may count as stray.
func (f *feed) followKeyspaces(ctx context.Context, s Sharding, known []int) {
	var events chan<- watchMessage // non-nil while the client has yet to be sent a "lost" event
	moved := s.MovedSlots()
	for tick := time.Tick(movedEvery); ; {
		select {
		case <-tick:
			if now := s.MovedSlots(); now != moved {
				moved, events = now, f.events
			}
			if added := slices.DeleteFunc(s.Numbers(), func(n int) bool { return slices.Contains(known, n) }); len(added) > 0 {
				_ = f.subscribe(ctx, added) // it keeps retrying
				known, events = slices.Concat(known, added), f.events
			}
		case events <- watchMessage{Lost: 1}:
			events = nil
		case <-ctx.Done():
			return
		}
	}
}

// follow watches shards at one controller, and resubscribes when that watch ends.
func (f *feed) follow(ctx context.Context, holder uint64, shards []int, begun chan<- error) {
	send := func(w watchMessage, _ bool) error {
		if begun != nil {
			begun <- nil
			begun = nil
			return nil
		}
		select {
		case f.events <- w:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	l := listing{listChanges, shards, f.prefix}
	var err error
	if holder == 0 {
		err = f.a.watchLocal(ctx, &l, send)
	} else {
		err = f.a.list(ctx, holder, l, func(r *bufio.Reader) (err error) {
			for in := gob.NewDecoder(r); err == nil; {
				var w watchMessage
				err = in.Decode(&w)
				if err == nil {
					err = send(w, false)
				}
			}
			return err
		})
	}
	if begun != nil {
		begun <- fmt.Errorf("shard %d: %w", shards[0], err)
	} else {
		_ = send(watchMessage{Lost: 1}, true) // the real number is unknown; send fails only if ctx has ended
	}
	if sleep.For(ctx, movedEvery) {
		_ = f.subscribe(ctx, shards) // it keeps retrying
	}
}

// servingAt returns, for each shard that is not served locally, the id of a peer with a complete replica.
func (f *feed) servingAt(ctx context.Context, s Sharding) map[int]uint64 {
	d, err := s.Placement(ctx)
	if err != nil {
		return nil
	}
	peers, at := make(map[string]uint64), make(map[int]uint64)
	for _, m := range f.a.c.Cluster().Members() {
		if !m.Self {
			peers[m.Name] = m.ID
		}
	}
	for _, sh := range d.Shards {
		i := slices.IndexFunc(sh.Replicas, func(r status.Replica) bool { return r.State == status.CopyServing || r.State == status.CopyLeaving })
		if i >= 0 && s.Local(sh.Shard) == nil {
			at[sh.Shard] = peers[sh.Replicas[i].Controller]
		}
	}
	return at
}
