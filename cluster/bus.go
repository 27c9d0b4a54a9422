package cluster

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/transport/wire"
)

// Bus connects the replicas of one shard: their frames, calls and streams have handlers of
// their own. The Bus that is part of the [Cluster] carries the calls between the controllers themselves.
// [Cluster.OpenOnlyShard], [Cluster.OpenMetadata] and [Cluster.OpenBus] open others.
//
// Replicas are named by their [ReplicaID], but on the Buses of shard 0 and of the metadata group by the id
// of their controller.
type Bus struct {
	cluster            *Cluster
	shard, incarnation uint16
	replicas           atomic.Pointer[map[uint64]uint16] // incarnations by controller; nil if ownIncarnation is 0
	attempt            uint16                            // see Cluster.OpenMetadata
	retired            atomic.Bool
	left               sync.Map // by replica id, its departure

	frames    [256]atomic.Pointer[frameHandler]
	callees   [256]atomic.Pointer[callHandler]
	streamers [256]atomic.Pointer[streamHandler]
	onDown    atomic.Pointer[func(id uint64, class Class)]
	onSilent  atomic.Pointer[func(id uint64)]
	onChange  atomic.Pointer[func()]

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	mu      sync.RWMutex // held for reading while a frame is handled
	closed  bool         // guarded by mu
	running sync.WaitGroup
}

// These constants define the id of a replica. A controller that gives a shard up and receives it again has lost the
// writes that its previous replica acknowledged, so the new replica needs another id. Its incarnation number is part of
// that id.
const (
	incarnationShift = 48
	maxIncarnation   = 1<<15 - 1
	shortMask        = 1<<incarnationShift - 1
)

// metadataShard is the number of the metadata group's Bus.
const metadataShard = 1<<16 - 1

// MinOwnKind is the first kind of calls and streams between controllers themselves, on the Bus of
// shard 0. Engines use the kinds below.
const MinOwnKind = 8 * MinKind

// ReplicaID returns the id of a controller's replica in an incarnation, counted from 1.
func ReplicaID(controller uint64, incarnation uint16) uint64 {
	if incarnation == Adopted {
		return controller
	}
	return uint64(incarnation)<<incarnationShift | controller&shortMask
}

// IncarnationOf returns the incarnation in the id of a replica. That of an [Adopted] replica has none.
func IncarnationOf(replicaID uint64) uint16 { return uint16(replicaID >> incarnationShift) }

// buses are the open Buses, except that of the Cluster. That of the only shard stays at 0 when it is adopted.
type buses struct {
	mu      sync.Mutex                      // for stores to byShard
	byShard atomic.Pointer[map[uint16]*Bus] // the map is replaced, never changed
	longIDs sync.Map                        // see noteID
}

func newBuses() *buses {
	bs := new(buses)
	bs.byShard.Store(&map[uint16]*Bus{})
	return bs
}

// all returns the buses by shard. The caller must not modify the result.
func (bs *buses) all() map[uint16]*Bus { return *bs.byShard.Load() }

func (bs *buses) add(bus *Bus) (*Bus, error) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	all := maps.Clone(bs.all())
	if all[bus.shard] != nil {
		return nil, fmt.Errorf("shard %d has a replica here already", bus.shard)
	}
	all[bus.shard] = bus
	bs.byShard.Store(&all)
	return bus, nil
}

func (bs *buses) remove(bus *Bus) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if all := maps.Clone(bs.all()); all[bus.shard] == bus {
		delete(all, bus.shard)
		bs.byShard.Store(&all)
	}
}

// noteID remembers a controller id that is too long to fit into a replica id. Data directories of the first release
// have such ids.
func (bs *buses) noteID(controller uint64) {
	if controller > shortMask {
		bs.longIDs.LoadOrStore(controller&shortMask, controller)
	}
}

// OpenBus opens the Bus of the local replica of a shard, whose number is at least 1. replicas maps each controller
// that holds the shard to the incarnation of its replica; see [Bus.SetReplicas]. The caller closes the Bus.
func (c *Cluster) OpenBus(shard uint16, replicas map[uint64]uint16) (*Bus, error) {
	bus := newBus(c, shard, replicas[c.o.ID])
	switch {
	case shard == adoptedShard && bus.incarnation == Adopted:
		bus.shard, bus.incarnation = 0, 0
	case shard == 0 || shard == metadataShard || bus.incarnation == 0 || bus.incarnation > maxIncarnation:
		bus.cancel()
		return nil, fmt.Errorf("no replica of shard %d in incarnation %d is possible", shard, bus.incarnation)
	}
	bus.callees[callLeave].Store(&callHandler{DefaultLimit, bus.handleLeave})
	bus.SetReplicas(replicas)
	return c.buses.add(bus)
}

// OpenMetadata opens the Bus of the engine that stores the placement of shards. Its members are
// all controllers, under their own ids. The caller closes it.
//
// Each attempt to reshard has a metadata group of its own, with the same members. attempt, unless it is 0, tells the
// groups apart: frames of another attempt, which the network may deliver late, are dropped.
func (c *Cluster) OpenMetadata(attempt uint16) (*Bus, error) {
	bus := newBus(c, metadataShard, 0)
	bus.attempt = attempt
	return c.buses.add(bus)
}

func newBus(c *Cluster, shard, incarnation uint16) *Bus {
	p := &Bus{cluster: c, shard: shard, incarnation: incarnation}
	p.ctx, p.cancel = context.WithCancel(c.life.ctx)
	return p
}

// isOnlyShard reports whether bus is the Bus of a cluster with one shard. Then leaving, closing and readiness of its
// engine apply to the whole controller.
func (bus *Bus) isOnlyShard() bool { return bus.Shard() == 0 && !bus.cluster.Sharded() }

// Obsolete reports whether no controller needs the engine on bus. That is the case for an only shard that was not adopted
// although its cluster has a map, for the metadata group of a cluster that has none, and for a retired shard.
func (bus *Bus) Obsolete() bool {
	return bus.retired.Load() || (bus.Shard() == 0) == bus.cluster.Sharded()
}

// Retire records that the shard has no keys any more, and all of its replicas are closed.
func (bus *Bus) Retire() { bus.retired.Store(true) }

// Leave announces a departure. In a cluster with one shard it calls [Cluster.Leave]. Otherwise it notifies the other
// replicas that this one leaves, while its controller stays.
func (bus *Bus) Leave(ctx context.Context) error { return bus.leave(ctx, false) }

// Stop is Leave for a member that keeps its data, and may return with it.
func (bus *Bus) Stop(ctx context.Context) error { return bus.leave(ctx, true) }

func (bus *Bus) leave(ctx context.Context, keepsData bool) error {
	switch {
	case bus.isOnlyShard():
		return bus.cluster.leave(ctx, keepsData)
	case bus.ownIncarnation() == 0:
		return nil // its members are the controllers
	}
	var notifying sync.WaitGroup
	for _, m := range bus.Members() {
		if m.Alive && !m.Self {
			notifying.Go(func() { _, _ = bus.call(ctx, m.ID, callLeave, wire.AppendFlag(nil, keepsData)) }) // not retried if a peer misses it
		}
	}
	notifying.Wait()
	return context.Cause(ctx)
}

// handleLeave handles the call of a replica that leaves.
func (bus *Bus) handleLeave(_ context.Context, from uint64, request []byte) ([]byte, error) {
	bus.left.Store(from, announced(request))
	bus.cluster.members.Changed()
	return nil, nil
}

// noteConnected clears the leave announcements of a controller's replicas, because the controller has opened a new
// connection: gossip may have missed its restart.
func (c *Cluster) noteConnected(controller uint64) {
	for _, bus := range c.buses.all() {
		if incarnations := bus.replicas.Load(); incarnations != nil {
			if _, had := bus.left.LoadAndDelete(ReplicaID(controller, (*incarnations)[controller])); had {
				c.members.Changed()
			}
		}
	}
}

// Close stops calling handlers, and waits for running ones. Handlers that wait for the caller must be unblocked first.
// In a cluster with one shard it calls [Cluster.Close].
func (bus *Bus) Close() error {
	if bus.isOnlyShard() {
		return bus.cluster.Close()
	}
	bus.cancel()
	bus.mu.Lock()
	bus.closed = true
	bus.mu.Unlock()
	bus.running.Wait()
	bus.cluster.buses.remove(bus)
	return nil
}

// SetReady calls [Cluster.SetReady] in a cluster with one shard. With several shards it does nothing, as the controller
// itself announces whether it serves clients.
func (bus *Bus) SetReady(ready bool) {
	if bus.isOnlyShard() {
		bus.cluster.SetReady(ready)
	}
}

// SetReplicas sets the controllers that hold the shard, this one included, and their incarnations. Any
// other replica can send and gets responses, but is not a Member.
func (bus *Bus) SetReplicas(incarnations map[uint64]uint16) {
	incarnations = maps.Clone(incarnations)
	for id := range incarnations {
		bus.cluster.buses.noteID(id)
	}
	bus.replicas.Store(&incarnations)
	bus.cluster.members.Changed()
}

// Shard returns the number of the shard.
func (bus *Bus) Shard() uint16 {
	if bus.IsAdopted() {
		return adoptedShard
	}
	return bus.shard
}

// IsMetadata reports whether bus is the Bus of [Cluster.OpenMetadata].
func (bus *Bus) IsMetadata() bool { return bus.shard == metadataShard }

// Cluster returns the cluster that bus belongs to.
func (bus *Bus) Cluster() *Cluster { return bus.cluster }

// WallClock returns [Cluster.WallClock].
func (bus *Bus) WallClock() time.Time { return bus.cluster.WallClock() }

// Members returns the controllers that hold the shard, ordered by name, including this one and dead ones. Each has the
// id of its replica, and its Expect is at most the number of these members.
func (bus *Bus) Members() []members.Member {
	all := bus.cluster.Members()
	incarnations := bus.replicas.Load()
	if incarnations == nil {
		return all
	}
	held, unknown := all[:0], maps.Clone(*incarnations)
	for _, m := range all {
		if incarnation := (*incarnations)[m.ID]; incarnation != 0 {
			delete(unknown, m.ID)
			since := bus.cluster.members.AliveSince(m.ID)
			m.ID = ReplicaID(m.ID, incarnation)
			// A controller's leaving does not mean that a peer has the data of its replica: only the replica's own
			// announcement means that. A replica that keeps its data rejoins when its controller restarts.
			m.Left, m.Stopped, m.ForGood, m.Unheard = false, false, false, false
			if d, left := bus.left.Load(m.ID); left && d.(members.Departure).At.After(since) {
				m.Alive, m.Ready, m.Left = false, false, true
				m.Stopped, m.Died = d.(members.Departure).KeepsData, d.(members.Departure).At
			}
			held = append(held, m)
		}
	}
	// Gossip knows nothing of a controller that was cut off before this one started. Its replica must be listed
	// nevertheless, or tombstones would be collected without it.
	for _, id := range slices.Sorted(maps.Keys(unknown)) {
		held = append(held, members.Member{Name: bus.cluster.members.Describe(id), ID: ReplicaID(id, unknown[id]), Cluster: bus.cluster.Hash()})
	}
	for i := range held {
		held[i].Expect = min(held[i].Expect, len(held))
	}
	return held
}

// Member returns the controller that has the replica with an id, dead or alive.
func (bus *Bus) Member(id uint64) (members.Member, bool) {
	m, ok := bus.cluster.Member(bus.controller(id))
	m.ID = id
	return m, ok
}

// Reconnect calls [Cluster.Reconnect] for the controller of a replica.
func (bus *Bus) Reconnect(id uint64) { bus.cluster.Reconnect(bus.controller(id)) }

// controller returns the id of the controller that has a replica.
func (bus *Bus) controller(id uint64) uint64 {
	if bus.ownIncarnation() == 0 {
		return id
	}
	if long, ok := bus.cluster.buses.longIDs.Load(id & shortMask); ok {
		return long.(uint64)
	}
	return id & shortMask
}

// OnChange registers the function that is called after a change of the members, on a
// goroutine of this package and without any lock. Changes in quick succession may cause
// one call.
func (bus *Bus) OnChange(fn func()) { bus.onChange.Store(&fn) }

// OnDown registers the function that is called when a connection to a peer broke or could
// not be established, so that frames of that class may be lost. It is called without any
// lock, on the goroutine that sends to that peer, and blocks it.
func (bus *Bus) OnDown(fn func(id uint64, class Class)) { bus.onDown.Store(&fn) }

// down calls the function registered with OnDown.
func (bus *Bus) down(controller uint64, class Class) {
	fn, id := bus.onDown.Load(), bus.replicaAt(controller)
	if fn != nil && id != 0 && bus.ctx.Err() == nil {
		(*fn)(id, class)
	}
}

// replicaAt returns the id of a controller's replica, or 0 if it has none.
func (bus *Bus) replicaAt(controller uint64) uint64 {
	incarnations := bus.replicas.Load()
	if incarnations == nil {
		return controller
	}
	incarnation := (*incarnations)[controller]
	if incarnation == 0 {
		return 0
	}
	return ReplicaID(controller, incarnation)
}

// Send queues a frame for a peer, and never blocks. kind is at least [MinKind]. Send takes ownership of body, which has
// at most [MaxFrame] bytes and must not change afterwards. Send returns false if the frame will certainly not be sent:
// the peer is unknown or was unreachable a moment ago, or its queue is full. A result of true does not guarantee
// delivery. Bulk is for streams only.
func (bus *Bus) Send(to uint64, class Class, kind byte, body []byte) bool {
	return bus.SendJoined(to, class, kind, nil, body)
}

// SendJoined is [Bus.Send] of a body that consists of first and second. It copies first, so the caller may reuse
// that memory at once.
func (bus *Bus) SendJoined(to uint64, class Class, kind byte, first, second []byte) bool {
	checkKind(kind)
	if class >= Bulk || len(first)+len(second) > MaxFrame {
		return false
	}
	l := bus.cluster.links.to(bus.controller(to), class)
	if l == nil {
		bus.cluster.stats[class].dropped.Add(1)
		return false
	}
	f := frame{to: bus.address(to), kind: kind, body: second}
	if len(first) > 0 {
		f.buffer = copyToBuffer(first)
		if second == nil {
			f.body = *f.buffer
		} else {
			f.prefix = *f.buffer
		}
	}
	return l.send(f)
}

// Backlog returns the bytes that are queued for a peer, by all shards.
func (bus *Bus) Backlog(to uint64, class Class) int {
	l := bus.cluster.links.to(bus.controller(to), class)
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// Congested reports whether frames of class Log wait for the connection to a peer. If so, unacknowledged frames are
// probably late, not lost, and retransmissions would delay all others further.
func (bus *Bus) Congested(to uint64) bool { return bus.Backlog(to, Log) > congestedBytes }

// frameAddress identifies the sending and the receiving replica of a frame. On the Bus of shard 0 it is
// zero, and not sent.
type frameAddress struct {
	shard uint16
	// from and to are incarnations. The metadata group has none: there from is the attempt, and to is 0.
	from, to uint16
}

// addressLen is the length of an address on the wire, with the kind that follows it.
const addressLen = 2 + 2 + 2 + 1

func (bus *Bus) address(to uint64) frameAddress {
	own := bus.ownIncarnation()
	if own == 0 {
		return frameAddress{shard: bus.shard, from: bus.attempt}
	}
	return frameAddress{bus.Shard(), own, bus.incarnationOf(to)}
}

// appendHead appends the head of a frame whose body has n bytes, with its address if it has one.
func (a frameAddress) appendHead(b []byte, kind byte, n int) []byte {
	if a.shard == 0 {
		return appendHead(b, kind, n)
	}
	b = appendHead(b, kindAddressed, addressLen+n)
	b = binary.LittleEndian.AppendUint16(b, a.shard)
	b = binary.LittleEndian.AppendUint16(b, a.from)
	b = binary.LittleEndian.AppendUint16(b, a.to)
	return append(b, kind)
}

func (a frameAddress) size() int {
	if a.shard == 0 {
		return 0
	}
	return addressLen
}

// readAddress reads the address of an ADDRESSED frame of n bytes from a controller. It returns the destination Bus,
// the sender, and the kind and length of the inner frame. If the destination is not open here, the Bus is a closed one
// without handlers.
func (c *Cluster) readAddress(r io.Reader, controller uint64, n int) (bus *Bus, from uint64, kind byte, left int, err error) {
	if n < addressLen {
		return nil, 0, 0, 0, protocolError("truncated address")
	}
	b, err := readFixed(r, addressLen)
	if err != nil {
		return nil, 0, 0, 0, unexpectedEOF(err)
	}
	shard, incarnation, to := binary.LittleEndian.Uint16(b), binary.LittleEndian.Uint16(b[2:]), binary.LittleEndian.Uint16(b[4:])
	if shard == 0 {
		return nil, 0, 0, 0, protocolError("invalid address")
	}
	bus = c.buses.all()[shard]
	if shard == adoptedShard && to == Adopted {
		bus = c.forAdopted(incarnation)
	} else if bus != nil && (bus.incarnation != to || bus.ofAnotherAttempt(incarnation)) {
		bus = nil
	}
	if bus == nil {
		bus = &Bus{cluster: c, shard: shard, incarnation: to, closed: true}
	}
	if to == 0 {
		return bus, controller, b[6], n - len(b), nil
	}
	c.buses.noteID(controller)
	return bus, ReplicaID(controller, incarnation), b[6], n - len(b), nil
}

// ofAnotherAttempt reports whether the sender in an address is in another metadata group than bus. Controllers that
// start in a cluster with shards have no attempt.
func (bus *Bus) ofAnotherAttempt(from uint16) bool {
	return bus.attempt != 0 && from != 0 && from != bus.attempt
}

// begin reports whether a handler may run. If so, the caller calls bus.running.Done afterwards.
func (bus *Bus) begin() bool {
	bus.mu.RLock()
	defer bus.mu.RUnlock()
	if !bus.closed {
		bus.running.Add(1)
	}
	return !bus.closed
}

// unknownLimit is the longest accepted body of a kind without handler.
func (bus *Bus) unknownLimit() int {
	if bus.isOnlyShard() {
		return DefaultLimit
	}
	return MaxFrame // the replica may have left a moment ago
}

// Handle registers the handler for frames of a kind, which is at least [MinKind]. fn runs
// on the goroutine that reads the connection. So frames of one connection are handled in
// order, and a slow handler delays only the same class of the same sender. After a reconnect
// the last frames of the old connection may be handled concurrently with the first of the
// new one. On Linux the sender closes a connection when fn, or this process, blocks it for
// five seconds.
//
// fn may keep the body, which has its own memory: raft keeps entries without copying them.
// Frames of a kind without handler are dropped and counted, as a newer release may send them.
func (bus *Bus) Handle(kind byte, fn func(from uint64, body []byte), options ...HandleOption) {
	checkKind(kind)
	bus.frames[kind].Store(&frameHandler{limit: limitOf(options), fn: fn})
}

// MaxBorrowed is the length in bytes up to which [Bus.HandleBorrowed] reuses the memory of a body.
const MaxBorrowed = 64 << 10

var borrowedBodies = sync.Pool{New: func() any { return new([MaxBorrowed]byte) }}

// HandleBorrowed is [Bus.Handle] for a handler that keeps no part of a body of up to [MaxBorrowed] bytes. Such
// frames make no garbage.
func (bus *Bus) HandleBorrowed(kind byte, fn func(from uint64, body []byte), options ...HandleOption) {
	checkKind(kind)
	bus.frames[kind].Store(&frameHandler{limit: limitOf(options), fn: fn, borrows: true})
}

// readFrame reads a body of n bytes, and calls the handler of its kind.
func (bus *Bus) readFrame(r *bufio.Reader, from uint64, kind byte, n int) error {
	handler := bus.frames[kind].Load()
	if handler == nil {
		if n > bus.unknownLimit() {
			return protocolError("frame of unknown kind exceeds the limit")
		}
		bus.cluster.unknown.Add(1)
		_, err := r.Discard(n)
		return unexpectedEOF(err)
	}
	if n > handler.limit {
		return protocolError(fmt.Sprintf("frame of kind %d has %d bytes, limit is %d", kind, n, handler.limit))
	}
	var body []byte
	var err error
	if handler.borrows && n <= MaxBorrowed {
		buf := borrowedBodies.Get().(*[MaxBorrowed]byte)
		defer borrowedBodies.Put(buf)
		body = buf[:n:n]
		_, err = io.ReadFull(r, body)
	} else {
		body, err = readBody(r, n)
	}
	if err != nil {
		return unexpectedEOF(err)
	}
	bus.mu.RLock()
	defer bus.mu.RUnlock()
	if !bus.closed {
		handler.fn(from, body)
	}
	return nil
}

// handlerContext returns the context for a handler. It ends when bus closes, or after the caller's timeout, which is in
// milliseconds; 0 means no timeout.
func (bus *Bus) handlerContext(timeout uint32) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		return bus.ctx, func() {}
	}
	return context.WithTimeout(bus.ctx, time.Duration(timeout)*time.Millisecond)
}

// Replica identifies an engine's replica in a cluster with several shards. The controllers decide
// which of them hold a shard.
type Replica struct {
	ID        uint64    // see [ReplicaID]
	Admission Admission // the Admission of its controller
	// InitialMembers are the names of the initial replicas, by id, if this one is among them; nil if it joins later.
	// All of them start at the time Founded, in unix milliseconds. At levels with a leader, the replica that has First
	// set campaigns.
	InitialMembers map[uint64]string
	Founded        int64
	First          bool
	// Returns means that this replica has run before: it must not start without its data.
	Returns bool
}

// ErrForgotten is returned when a [Replica] with Returns set cannot start because its files are missing. Its peers rely
// on the writes that it has acknowledged, so the controller needs a new incarnation for the shard.
var ErrForgotten = errors.New("the files of this replica are missing or incomplete")
