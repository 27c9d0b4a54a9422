package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/address"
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
	// maxFaultOffset limits the shift of the clock, because some effects of timestamps from a clock that was ahead last
	// for as long as it was ahead.
	maxFaultOffset = 24 * time.Hour
)

// Fault is an injected fault of this controller's network or clock. On the network it
// affects both directions and all messages between two controllers: frames, calls, streams,
// and gossip, so that failure detection notices it too. Gossip is never delayed.
//
// A frame of Control or Log, or a gossip packet, is dropped silently. A dropped call breaks
// its connection, as its caller may wait for the response without a deadline. So does a
// dropped chunk of a stream. A Silent partition is like a firewall that drops packets: calls and
// attempts to connect get no response, and connections break when it ends.
type Fault struct {
	ID      int           `json:"id"`
	Kind    string        `json:"kind"`
	Peers   []string      `json:"peers,omitempty"` // names of controllers
	Percent int           `json:"percent,omitempty"`
	Delay   time.Duration `json:"delay,omitempty"` // nanoseconds in JSON, like Offset
	Offset  time.Duration `json:"offset,omitempty"`
	Silent  bool          `json:"silent,omitempty"`
	Until   time.Time     `json:"until"`
}

// String formats f as on the command line.
func (f Fault) String() string {
	var text strings.Builder
	text.WriteString(f.Kind)
	for i, p := range f.Peers {
		if i > 0 {
			text.WriteString(",")
		} else {
			text.WriteString(" ")
		}
		text.WriteString(p)
	}
	if f.Silent {
		text.WriteString(" silent")
	}
	switch f.Kind {
	case FaultDrop:
		fmt.Fprintf(&text, " %d%%", f.Percent)
	case FaultDelay:
		text.WriteString(" " + f.Delay.String())
	case FaultClock:
		text.WriteString(fmt.Sprintf(" %v ", f.Offset.Abs()) + map[bool]string{true: "ahead", false: "behind"}[f.Offset > 0])
	}
	return text.String()
}

func (f *Fault) affects(name string) bool {
	return f.Kind == FaultPause || f.Kind == isolation || slices.Contains(f.Peers, name)
}

// partitions reports whether f drops all messages that it affects.
func (f *Fault) partitions() bool {
	return f.Kind == FaultPartition || f.Kind == FaultPause || f.Kind == isolation
}

// loses reports whether the next message that f affects is dropped.
func (f *Fault) loses() bool {
	return f.partitions() || (f.Kind == FaultDrop && rand.IntN(100) < f.Percent)
}

// faults are the active faults. Senders and receivers consult them for each message.
type faults struct {
	// active is read by hot paths: nil if there are no faults. Its target is never modified.
	active atomic.Pointer[[]Fault]

	life    *lifetime
	members *members.Table // maps ids to the names that faults use
	log     *zap.Logger
	abort   func(id uint64) // see [Cluster.Abort]

	mu   sync.Mutex                 // guards the fields below, and stores to active
	next int                        // the last ID that was assigned
	ends map[int]context.CancelFunc // ends each active fault, by ID
}

func (fs *faults) open(life *lifetime, table *members.Table, log *zap.Logger) {
	fs.life, fs.members, fs.log, fs.ends = life, table, log, make(map[int]context.CancelFunc)
}

// list returns the active faults, which must not be modified.
func (fs *faults) list() []Fault {
	if all := fs.active.Load(); all != nil {
		return *all
	}
	return nil
}

// setLocked replaces the active faults.
func (fs *faults) setLocked(all []Fault) {
	if len(all) > 0 {
		fs.active.Store(&all)
	} else {
		fs.active.Store(nil)
	}
}

// check validates a requested fault.
func (fs *faults) check(f *Fault, lasts time.Duration) error {
	known := fs.members.All()
	for _, name := range f.Peers {
		if !slices.ContainsFunc(known, func(m members.Member) bool { return m.Name == name && !m.Self }) {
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
	case f.Silent && f.Kind != FaultPartition:
		return errors.New("only a partition can be silent")
	case (f.Kind == FaultDrop) != (f.Percent != 0) || f.Percent < 0 || f.Percent > 100:
		return fmt.Errorf("drop takes 1 to 100 percent, and nothing else does; have %d", f.Percent)
	case (f.Kind == FaultDelay) != (f.Delay != 0) || f.Delay < 0 || f.Delay > maxFaultDelay:
		return fmt.Errorf("delay takes a duration of up to %v, and nothing else does; have %v", maxFaultDelay, f.Delay)
	case (f.Kind == FaultClock) != (f.Offset != 0) || f.Offset.Abs() > maxFaultOffset:
		return fmt.Errorf("clock takes an offset of up to %v either way, and nothing else does; have %v", maxFaultOffset, f.Offset)
	}
	return nil
}

// start starts a fault, and returns it with ID and Until.
func (fs *faults) start(f Fault, lasts time.Duration) (Fault, error) {
	if err := fs.check(&f, lasts); err != nil {
		return f, err
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.next++
	f.ID, f.Until = fs.next, time.Now().Add(lasts)
	ctx, cancel := context.WithTimeout(fs.life.ctx, lasts)
	endInTime := func() {
		<-ctx.Done()
		fs.mu.Lock()
		defer fs.mu.Unlock()
		fs.endLocked(f)
	}
	if !fs.life.start(endInTime) {
		cancel()
		return f, ErrClosed
	}
	fs.ends[f.ID] = cancel
	all := append(slices.Clone(fs.list()), f)
	fs.active.Store(&all)
	fs.log.Warn("fault injected; it ends by itself, or with attune fault clear", zap.Stringer("fault", f), zap.Time("until", f.Until))
	return f, nil
}

// endLocked ends a fault, unless it has already ended.
func (fs *faults) endLocked(f Fault) {
	cancel, ok := fs.ends[f.ID]
	if !ok {
		return
	}
	cancel()
	delete(fs.ends, f.ID)
	fs.setLocked(slices.DeleteFunc(slices.Clone(fs.list()), func(one Fault) bool { return one.ID == f.ID }))
	if f.Silent {
		for _, name := range f.Peers {
			fs.abort(fs.members.IDOf(name)) // calls without a deadline would wait for ever
		}
	}
	fs.log.Warn("injected fault ended", zap.Stringer("fault", f))
}

// clear ends all faults.
func (fs *faults) clear() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.list() {
		fs.endLocked(f)
	}
}

// effectOn returns whether the next message to or from a peer is dropped, and otherwise how long it is delayed. It is
// called only if there are faults.
func (fs *faults) effectOn(name string) (lost bool, hold time.Duration) {
	for _, f := range fs.list() {
		if f.affects(name) {
			lost, hold = lost || f.loses(), max(hold, f.Delay)
		}
	}
	return lost, hold
}

// partitioned reports whether a fault partitions this controller from a peer.
func (fs *faults) partitioned(name string) bool {
	return slices.ContainsFunc(fs.list(), func(f Fault) bool { return f.partitions() && f.affects(name) })
}

// silent reports whether a silent partition separates this controller from a peer.
func (fs *faults) silent(name string) bool {
	return slices.ContainsFunc(fs.list(), func(f Fault) bool { return f.Silent && f.affects(name) })
}

// connect applies faults to a new connection from or to a peer. During a silent partition it returns only
// when the attempt would have timed out.
func (fs *faults) connect(ctx context.Context, name string) error {
	if !fs.partitioned(name) {
		return nil
	}
	if fs.silent(name) {
		sleep.For(ctx, connectTimeout)
	}
	return errFault
}

// errFault is the reason why a connection is closed or not opened.
var errFault = errors.New("injected fault")

// apply applies faults to one message from or to id: it delays the message, or returns
// an error if the message is dropped. Without faults it costs one pointer load.
func (fs *faults) apply(id uint64) error {
	if fs.active.Load() == nil {
		return nil
	}
	lost, hold := fs.effectOn(fs.members.NameOf(id))
	if lost {
		return errFault
	}
	sleep.For(fs.life.ctx, hold)
	return nil
}

// applyIn applies faults to a received frame whose body of n bytes has not been read yet. Frames that arrive together
// are delayed together: separate delays would add up.
func (fs *faults) applyIn(r *bufio.Reader, name string, class Class, kind byte, n int) (lost bool, err error) {
	dropped, hold := fs.effectOn(name)
	if r.Buffered() <= n {
		sleep.For(fs.life.ctx, hold)
	}
	switch {
	case !dropped || (kind == kindResponse && !fs.partitioned(name)):
		return false, nil
	case class == Calls && !fs.silent(name):
		return true, errFault
	}
	_, err = r.Discard(n)
	return true, unexpectedEOF(err)
}

// gossipLost reports whether faults drop a packet or a connection of gossip. anyPort is set for incoming connections,
// whose source port identifies no member: then addr matches any partitioned member on its host.
func (fs *faults) gossipLost(addr string, anyPort bool) bool {
	if fs.active.Load() == nil {
		return false
	}
	host := address.Of(addr).Host()
	lost, _ := fs.effectOn(fs.members.NameAt(func(name, gossip string) bool {
		at := address.Of(gossip).Host()
		sameHost := anyPort && at == host
		return gossip == addr || (sameHost && fs.partitioned(name))
	}))
	return lost
}

// isolation is the Kind of the partition that implements Isolated. It is the first of the active faults. Operators
// neither see nor clear it.
const isolation = "isolation"

func (fs *faults) setIsolated(isolated bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	all := fs.injected()
	if isolated {
		all = slices.Concat([]Fault{{Kind: isolation}}, all)
	}
	fs.setLocked(all)
}

// injected is list without the isolation.
func (fs *faults) injected() []Fault {
	all := fs.list()
	if len(all) > 0 && all[0].Kind == isolation {
		return all[1:]
	}
	return all
}
