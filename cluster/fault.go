package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"go.uber.org/zap"
)

// Kinds of a [Fault].
const (
	FaultDrop      = "drop"      // drops Percent of the messages to and from Peers
	FaultDelay     = "delay"     // delays messages by Delay, in each direction
	FaultPartition = "partition" // drops all messages to and from Peers
	FaultPause     = "pause"     // partition from all peers, and clients get no response: see Paused
	FaultClock     = "clock"     // shifts the wall clock by Offset: see WallClock
)

const (
	// MaxFault is the longest duration of a fault, so that a forgotten one ends.
	MaxFault = time.Hour
	// maxFaultDelay stays below deadAfter, or connections to peers would be closed.
	maxFaultDelay = 2 * time.Second
	// maxFaultOffset: some effects of timestamps from a clock that was ahead last for as
	// long as it was ahead.
	maxFaultOffset = 24 * time.Hour
)

// Fault is an injected fault of this controller's network or clock. On the network it
// affects both directions and all messages between two controllers: frames, calls, streams,
// and gossip, so that failure detection notices it too. Gossip is never delayed.
//
// A frame of Control or Log, or a gossip packet, is dropped silently. A dropped call breaks
// its connection, as its caller may wait for the response without a deadline. So does a
// dropped chunk of a stream.
type Fault struct {
	ID      int           `json:"id"`
	Kind    string        `json:"kind"`
	Peers   []string      `json:"peers,omitempty"` // names of controllers
	Percent int           `json:"percent,omitempty"`
	Delay   time.Duration `json:"delay,omitempty"` // nanoseconds in JSON, as Offset
	Offset  time.Duration `json:"offset,omitempty"`
	Until   time.Time     `json:"until"`
}

// String formats f as on the command line.
func (f Fault) String() string {
	text := f.Kind
	for i, p := range f.Peers {
		if i > 0 {
			text += ","
		} else {
			text += " "
		}
		text += p
	}
	switch f.Kind {
	case FaultDrop:
		text += fmt.Sprintf(" %d%%", f.Percent)
	case FaultDelay:
		text += " " + f.Delay.String()
	case FaultClock:
		text += fmt.Sprintf(" %v ", f.Offset.Abs()) + map[bool]string{true: "ahead", false: "behind"}[f.Offset > 0]
	}
	return text
}

func (f *Fault) affects(name string) bool {
	return f.Kind == FaultPause || slices.Contains(f.Peers, name)
}

// loses reports whether the next message that f affects is dropped.
func (f *Fault) loses() bool {
	return f.Kind == FaultPartition || f.Kind == FaultPause || f.Kind == FaultDrop && rand.IntN(100) < f.Percent
}

// faults are the active faults.
type faults struct {
	// active is read by hot paths: nil if there are no faults. Its target is never modified.
	active atomic.Pointer[[]Fault]

	mu   sync.Mutex                 // guards the fields below, and stores to active
	next int                        // ID
	ends map[int]context.CancelFunc // of the active faults, by ID
}

// check validates a requested fault.
func (c *Cluster) check(f *Fault, lasts time.Duration) error {
	known := c.Members()
	for _, name := range f.Peers {
		if !slices.ContainsFunc(known, func(m Member) bool { return m.Name == name && !m.Self }) {
			return fmt.Errorf("unknown peer %q", name)
		}
	}
	switch {
	case lasts <= 0 || lasts > MaxFault:
		return fmt.Errorf("a fault lasts up to %v, have %v", MaxFault, lasts)
	case !slices.Contains([]string{FaultDrop, FaultDelay, FaultPartition, FaultPause, FaultClock}, f.Kind):
		return fmt.Errorf("unknown fault %q: choose drop, delay, partition, pause or clock", f.Kind)
	case (f.Kind == FaultPause || f.Kind == FaultClock) != (len(f.Peers) == 0):
		return errors.New("drop, delay and partition take the names of other controllers, and pause and clock none")
	case (f.Kind == FaultDrop) != (f.Percent != 0) || f.Percent < 0 || f.Percent > 100:
		return fmt.Errorf("drop takes 1 to 100 percent, and nothing else does; have %d", f.Percent)
	case (f.Kind == FaultDelay) != (f.Delay != 0) || f.Delay < 0 || f.Delay > maxFaultDelay:
		return fmt.Errorf("delay takes a duration of up to %v, and nothing else does; have %v", maxFaultDelay, f.Delay)
	case (f.Kind == FaultClock) != (f.Offset != 0) || f.Offset.Abs() > maxFaultOffset:
		return fmt.Errorf("clock takes an offset of up to %v either way, and nothing else does; have %v", maxFaultOffset, f.Offset)
	}
	return nil
}

// Inject starts a fault that lasts up to [MaxFault]. It returns f with ID and Until. Start
// and end are logged.
func (c *Cluster) Inject(f Fault, lasts time.Duration) (Fault, error) {
	if err := c.check(&f, lasts); err != nil {
		return f, err
	}
	fs := &c.faults
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if c.ctx.Err() != nil {
		return f, ErrClosed
	}
	fs.next++
	f.ID, f.Until = fs.next, time.Now().Add(lasts)
	ctx, cancel := context.WithTimeout(c.ctx, lasts)
	if fs.ends == nil {
		fs.ends = make(map[int]context.CancelFunc)
	}
	fs.ends[f.ID] = cancel
	all := append(slices.Clone(c.Faults()), f)
	fs.active.Store(&all)
	c.log.Warn("fault injected; it ends by itself, or with attune fault clear", zap.Stringer("fault", f), zap.Time("until", f.Until))
	c.wg.Go(func() {
		<-ctx.Done()
		c.endFault(f)
	})
	if f.Kind == FaultPartition || f.Kind == FaultPause {
		c.closePartitioned(&f)
	}
	return f, nil
}

// endFault ends a fault, unless it was cleared.
func (c *Cluster) endFault(f Fault) {
	c.faults.mu.Lock()
	defer c.faults.mu.Unlock()
	c.endFaultLocked(f)
}

func (c *Cluster) endFaultLocked(f Fault) {
	fs := &c.faults
	cancel, ok := fs.ends[f.ID]
	if !ok {
		return
	}
	cancel()
	delete(fs.ends, f.ID)
	left := slices.DeleteFunc(slices.Clone(c.Faults()), func(one Fault) bool { return one.ID == f.ID })
	if len(left) > 0 {
		fs.active.Store(&left)
	} else {
		fs.active.Store(nil)
	}
	c.log.Warn("injected fault ended", zap.Stringer("fault", f))
}

// Faults lists the active faults; a nil Cluster has none. The caller must not modify the result.
func (c *Cluster) Faults() []Fault {
	if c != nil {
		if all := c.faults.active.Load(); all != nil {
			return *all
		}
	}
	return nil
}

// ClearFaults ends all faults.
func (c *Cluster) ClearFaults() {
	c.faults.mu.Lock()
	defer c.faults.mu.Unlock()
	for _, f := range c.Faults() {
		c.endFaultLocked(f)
	}
}

// Paused reports whether a fault keeps this controller from responding to clients.
func (c *Cluster) Paused() bool {
	return c.faults.active.Load() != nil && slices.ContainsFunc(c.Faults(), func(f Fault) bool { return f.Kind == FaultPause })
}

// ClockOffset returns by how much faults shift the wall clock. Without faults it costs one
// pointer load.
func (c *Cluster) ClockOffset() (sum time.Duration) {
	for _, f := range c.Faults() {
		sum += f.Offset
	}
	return sum
}

// WallClock returns the time for everything that depends on the wall clock. Durations are
// measured with Go's monotonic clock, which faults do not change.
func (c *Cluster) WallClock() time.Time { return time.Now().Add(c.ClockOffset()) }

// faultFor returns whether the next message to or from a peer is dropped, and else how long
// it is delayed. It is called only if there are faults.
func (c *Cluster) faultFor(name string) (lost bool, hold time.Duration) {
	for _, f := range c.Faults() {
		if f.affects(name) {
			lost, hold = lost || f.loses(), max(hold, f.Delay)
		}
	}
	return lost, hold
}

// partitioned reports whether a fault partitions this controller from a peer.
func (c *Cluster) partitioned(name string) bool {
	return slices.ContainsFunc(c.Faults(), func(f Fault) bool {
		return f.affects(name) && (f.Kind == FaultPartition || f.Kind == FaultPause)
	})
}

// nameOf returns the name of the member with an id, "" if gossip has not announced it.
func (c *Cluster) nameOf(id uint64) string {
	m, _ := c.Member(id)
	return m.Name
}

// describe returns the name of a peer for logs and errors, or its id while gossip has not announced
// it.
func (c *Cluster) describe(id uint64) string {
	if name := c.nameOf(id); name != "" {
		return name
	}
	return fmt.Sprintf("controller %016x", id)
}

// errFault is the reason why a connection is closed or not opened.
var errFault = errors.New("injected fault")

// applyFault applies faults to one message from or to id: it delays the message, or returns
// an error if the message is dropped. Without faults it costs one pointer load.
func (c *Cluster) applyFault(id uint64) error {
	if c.faults.active.Load() == nil {
		return nil
	}
	lost, hold := c.faultFor(c.nameOf(id))
	if lost {
		return errFault
	}
	c.delay(hold)
	return nil
}

func (c *Cluster) delay(d time.Duration) {
	if d <= 0 {
		return
	}
	select {
	case <-time.After(d):
	case <-c.ctx.Done():
	}
}

// closePartitioned closes the connections on which newly partitioned peers wait for
// responses.
func (c *Cluster) closePartitioned(f *Fault) {
	c.connsMu.Lock()
	defer c.connsMu.Unlock()
	for conn, p := range c.conns {
		if p.from != 0 && (p.class == Calls || p.class == Bulk) && f.affects(c.nameOf(p.from)) {
			conn.Close()
		}
	}
}

// applyFaults applies faults to a batch that is about to be written, and returns the
// remaining frames. A response is dropped only with its connection: see closePartitioned.
func (l *link) applyFaults(batch []frame) []frame {
	name := l.c.nameOf(l.id)
	kept, lost := make([]frame, 0, len(batch)), make([]frame, 0, len(batch))
	var longest time.Duration
	for _, f := range batch {
		gone, hold := l.c.faultFor(name)
		gone = gone && (l.class != Calls || f.call != nil || l.c.partitioned(name))
		if longest = max(longest, hold); gone {
			if f.call != nil {
				l.c.calls.finish(f.call, nil, ErrLost)
			}
			lost = append(lost, f)
		} else {
			kept = append(kept, f)
		}
	}
	l.lose(lost)
	l.c.delay(longest)
	return kept
}

// applyFaultsIn applies faults to a received frame, of whose body, n bytes, none is read
// yet. Frames that arrive together are delayed together: separate delays would add up.
func (c *Cluster) applyFaultsIn(r *bufio.Reader, h *hello, kind byte, n int) (lost bool, err error) {
	gone, hold := c.faultFor(h.name)
	if r.Buffered() <= n {
		c.delay(hold)
	}
	switch {
	case !gone || kind == kindResponse && !c.partitioned(h.name):
		return false, nil
	case h.class == Calls:
		return true, errFault
	}
	_, err = r.Discard(n)
	return true, unexpectedEOF(err)
}

// nameAt returns the name of the member that gossips at an address, "" for none. With
// anyPort, for incoming connections, it is any partitioned member on that host.
func (c *Cluster) nameAt(addr string, anyPort bool) string {
	host, _, _ := net.SplitHostPort(addr)
	m := &c.members
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, r := range m.byName {
		at, _, _ := net.SplitHostPort(r.gossip)
		if r.gossip == addr || anyPort && at == host && c.partitioned(name) {
			return name
		}
	}
	return ""
}

// gossipLost reports whether faults drop a packet or a connection of gossip.
func (c *Cluster) gossipLost(addr string, anyPort bool) bool {
	if c.faults.active.Load() == nil {
		return false
	}
	lost, _ := c.faultFor(c.nameAt(addr, anyPort))
	return lost
}

// filter passes on received gossip that faults do not drop. It reads from memberlist's
// transport until that is shut down, as the shutdown waits for a reader.
func (t *transport) filter() {
	for {
		select {
		case p := <-t.NetTransport.PacketCh():
			if t.c.gossipLost(p.From.String(), false) {
				continue
			}
			select {
			case t.packets <- p:
			case <-t.ctx.Done():
			}
		case conn := <-t.NetTransport.StreamCh():
			if t.c.gossipLost(conn.RemoteAddr().String(), true) {
				conn.Close()
				continue
			}
			select {
			case t.streams <- conn:
			case <-t.ctx.Done():
				conn.Close()
			}
		case <-t.down:
			return
		}
	}
}

// Shutdown stops listening. It may be called repeatedly.
func (t *transport) Shutdown() error {
	defer t.closeDown()
	return t.NetTransport.Shutdown()
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if t.c.gossipLost(a.Addr, false) {
		return time.Now(), nil // as if the network had dropped it
	}
	return t.NetTransport.WriteToAddress(b, a)
}
