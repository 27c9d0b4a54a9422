package testbed

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// Mode is whether a direction of the network forwards frames.
type Mode uint8

const (
	// Pass forwards.
	Pass Mode = iota
	// Hold forwards nothing, and keeps what was sent for later: connections stay open, and new
	// ones are accepted without a response, as with an unplugged cable.
	Hold
	// Reset breaks connections and rejects new ones, as with a running machine whose process
	// has ended.
	Reset
)

// Rule is what happens to frames from one controller to another. For the first frame of a
// connection, and for connections of class Bulk, only Mode and Delay apply.
type Rule struct {
	Mode Mode
	// Delay is added to each frame, and a random time up to Jitter. Frames stay in
	// order.
	Delay, Jitter time.Duration
	// Drop, Duplicate and Reorder are probabilities. A duplicate, like a reordered frame,
	// arrives a little later, and others overtake it.
	Drop, Duplicate, Reorder float64
}

// overtaking is the largest additional delay of a duplicate or reordered frame.
const overtaking = 50 * time.Millisecond

// Traffic counts the frames from one controller to another.
type Traffic struct{ Frames, Dropped, Duplicated, Reordered uint64 }

// Network is a proxy between the peer ports of controllers. It reads their frames, and applies
// the rule for the two controllers. Connections are simplex: the side that dialed sends, so a
// rule for one direction affects only that. Only the responses on Bulk flow the other way; they
// are forwarded if both directions are on Pass.
//
// Its methods may be called concurrently.
type Network struct {
	// TLS, if set before Proxy is called, is used on both sides.
	TLS *tls.Config

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	rules   map[link]Rule
	traffic map[link]*Traffic
	changed chan struct{} // closed, and replaced, when a rule changes
	rand    *rand.Rand
	strange []string // violations of the protocol
}

// link is a direction between two controllers, by name.
type link struct{ from, to string }

// NewNetwork returns a network without rules, which the caller closes. seed determines the
// random numbers, but not the timing.
func NewNetwork(seed uint64) *Network {
	ctx, cancel := context.WithCancel(context.Background())
	return &Network{
		ctx: ctx, cancel: cancel,
		rules: make(map[link]Rule), traffic: make(map[link]*Traffic), changed: make(chan struct{}),
		rand: rand.New(rand.NewPCG(seed, 0)),
	}
}

// Close closes all connections and listeners.
func (n *Network) Close() {
	n.cancel()
	n.wg.Wait()
}

// Proxy listens at addr for connections to the controller called name, whose peer port is at
// target.
func (n *Network) Proxy(addr, name, target string) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	n.wg.Go(func() {
		<-n.ctx.Done()
		l.Close()
	})
	n.wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				if n.ctx.Err() != nil {
					return
				}
				n.note(fmt.Sprintf("accept for %s: %v", name, err))
				time.Sleep(10 * time.Millisecond) // no file descriptors: some may be closed soon
				continue
			}
			n.wg.Go(func() { n.serve(n.wire(c, tls.Server), name, target) })
		}
	})
	return nil
}

// Set sets the rule for frames that from sends to to.
func (n *Network) Set(from, to string, r Rule) {
	n.change(func() { n.rules[link{from, to}] = r })
}

// Cut holds frames that from sends to to. See [Hold].
func (n *Network) Cut(from, to string) { n.mode(from, to, Hold) }

// Break resets the connections of from to to. See [Reset].
func (n *Network) Break(from, to string) { n.mode(from, to, Reset) }

// mode changes only the Mode of a rule.
func (n *Network) mode(from, to string, m Mode) {
	n.change(func() {
		r := n.rules[link{from, to}]
		r.Mode = m
		n.rules[link{from, to}] = r
	})
}

// Partition cuts both directions between any of a and any of b.
func (n *Network) Partition(a, b []string) {
	n.change(func() {
		for _, x := range a {
			for _, y := range b {
				n.rules[link{x, y}], n.rules[link{y, x}] = Rule{Mode: Hold}, Rule{Mode: Hold}
			}
		}
	})
}

// All sets the rule between all names.
func (n *Network) All(names []string, r Rule) {
	n.change(func() {
		for _, x := range names {
			for _, y := range names {
				if x != y {
					n.rules[link{x, y}] = r
				}
			}
		}
	})
}

// HealAll removes all rules.
func (n *Network) HealAll() { n.change(func() { clear(n.rules) }) }

func (n *Network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

// Traffic counts the frames that from has sent to to, without first frames and Bulk.
func (n *Network) Traffic(from, to string) Traffic {
	n.mu.Lock()
	defer n.mu.Unlock()
	if t := n.traffic[link{from, to}]; t != nil {
		return *t
	}
	return Traffic{}
}

// Violations returns the violations of the peer protocol.
func (n *Network) Violations() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append([]string(nil), n.strange...)
}

func (n *Network) note(what string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.strange) < 20 {
		n.strange = append(n.strange, what)
	}
}

// rule returns the rule for l, and a channel that is closed when it may have changed.
func (n *Network) rule(l link) (Rule, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.rules[l], n.changed
}

// errReset is why a connection with the mode Reset ends.
var errReset = errors.New("reset by rule")

// open waits until all of links have the mode Pass, or gone is closed.
func (n *Network) open(gone <-chan struct{}, links ...link) error {
	for {
		hold := false
		var changed <-chan struct{}
		for i, l := range links {
			r, c := n.rule(l)
			if i == 0 {
				changed = c // the channel of the first check, so that no change is missed
			}
			if r.Mode == Reset {
				return errReset
			}
			hold = hold || r.Mode == Hold
		}
		if !hold {
			return nil
		}
		select {
		case <-changed:
		case <-gone:
			return context.Canceled
		}
	}
}

// fate decides at random what happens to a frame. It returns the delay of each copy to deliver, and no copy if
// the frame is dropped. Other frames may overtake a copy that is marked late.
func (n *Network) fate(l link) (due []time.Duration, late []bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.rules[l]
	t := n.traffic[l]
	if t == nil {
		t = new(Traffic)
		n.traffic[l] = t
	}
	t.Frames++
	if n.chance(r.Drop) {
		t.Dropped++
		return nil, nil
	}
	delay := n.delayLocked(r)
	reordered := n.chance(r.Reorder)
	if reordered {
		t.Reordered++
		delay += time.Duration(n.rand.Int64N(int64(overtaking)))
	}
	due, late = append(due, delay), append(late, reordered)
	if n.chance(r.Duplicate) {
		t.Duplicated++
		due, late = append(due, delay+time.Duration(n.rand.Int64N(int64(overtaking)))), append(late, true)
	}
	return due, late
}

func (n *Network) chance(p float64) bool { return p > 0 && n.rand.Float64() < p }

func (n *Network) delayLocked(r Rule) time.Duration {
	if r.Jitter > 0 {
		return r.Delay + time.Duration(n.rand.Int64N(int64(r.Jitter)))
	}
	return r.Delay
}

// delay returns the delay of a frame without other faults.
func (n *Network) delay(l link) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.delayLocked(n.rules[l])
}
