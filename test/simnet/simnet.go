// Package simnet is a network in memory, for simulations in a bubble of testing/synctest.
//
// A [Net] connects processes, each of which is a [Host] at an IP address. Streams behave like TCP
// connections: they keep their order, have a window, are delayed but not damaged by a cut or by loss,
// and break when a cut has lasted for 5 s. Packets are lost.
//
// [Test] is the fixture on which packages test their clusters: a bubble with a Net.
package simnet

import (
	"encoding/binary"
	"hash"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// BreakAfter is how long a cut lasts until the streams that cross it break, as by TCP_USER_TIMEOUT
	// and keepalive.
	BreakAfter = 5 * time.Second
	// LocalDelay is the delay of a new Net, and always that of clients.
	LocalDelay = 200 * time.Microsecond
	// retransmitAfter is the delay of a lost segment of a stream: the minimum timeout of Linux.
	retransmitAfter = 200 * time.Millisecond
)

// Net connects hosts. Its methods, and those of all that it returns, may be called concurrently.
type Net struct {
	mu       sync.Mutex // guards the rest, and all hosts and streams
	rand     *rand.Rand
	hosts    map[netip.Addr]*Host // the newest at each address
	cuts     map[route]*time.Timer
	streams  []*stream // one end of each; broken and closed ones are removed now and then
	delay    time.Duration
	distance func(a, b netip.Addr) time.Duration              // nil: all servers are in one place
	names    func(asker netip.Addr, name string) []netip.Addr // see SetNames
	loss     float64
	digest   hash.Hash64
}

// route is one direction between two addresses.
type route struct{ from, to netip.Addr }

// New returns a network whose delays and losses follow from a seed.
func New(seed uint64) *Net {
	return &Net{
		rand: rand.New(rand.NewPCG(seed, 0)), delay: LocalDelay, digest: xxhash.New(),
		hosts: make(map[netip.Addr]*Host), cuts: make(map[route]*time.Timer),
	}
}

// SetQuality sets the mean delay between servers, in one direction, and the fraction of packets and
// segments that are lost.
func (n *Net) SetQuality(delay time.Duration, loss float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay, n.loss = delay, loss
}

// SetDistance adds a fixed delay to all that one server sends to another.
func (n *Net) SetDistance(distance func(from, to netip.Addr) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.distance = distance
}

// Cut silently drops all that one address sends to another, until Heal.
func (n *Net) Cut(from, to netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r := (route{from, to}); n.cuts[r] == nil {
		n.cuts[r] = time.AfterFunc(BreakAfter, func() { n.Reset(from, to) })
	}
}

// Heal ends all cuts.
func (n *Net) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, breaks := range n.cuts {
		breaks.Stop()
	}
	clear(n.cuts)
	n.wakeStreamsLocked()
}

// Reset breaks the streams between two addresses. Both ends notice at once, and what is in transit is lost.
func (n *Net) Reset(a, b netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.streams {
		if r := (route{s.host.ip, s.peer.host.ip}); r == (route{a, b}) || r == (route{b, a}) {
			s.breakLocked()
			s.peer.breakLocked()
		}
	}
}

// Digest is a hash of all that was sent so far, and when; of what clients receive, only when.
// Two runs with the same digest were the same.
func (n *Net) Digest() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.digest.Sum64()
}

func (n *Net) recordLocked(sent []byte) {
	var now [8]byte
	binary.LittleEndian.PutUint64(now[:], uint64(time.Now().UnixNano()))
	n.digest.Write(now[:])
	n.digest.Write(sent)
}

func (n *Net) wakeStreamsLocked() {
	for _, s := range n.streams {
		sleep.Wake(s.readable)
		sleep.Wake(s.writable) // its peer may have died behind a cut
		sleep.Wake(s.peer.readable)
		sleep.Wake(s.peer.writable)
	}
}

// passesLocked reports whether what one host sends reaches another now.
func (n *Net) passesLocked(from, to *Host) bool {
	return n.cuts[route{from.ip, to.ip}] == nil && !from.frozen && !to.frozen
}

// delayLocked draws the time that a packet takes.
func (n *Net) delayLocked(from, to *Host) time.Duration {
	if from.client || to.client {
		return LocalDelay
	}
	delay := n.delay/2 + time.Duration(n.rand.Int64N(int64(n.delay)))
	if n.distance != nil {
		delay += n.distance(from.ip, to.ip)
	}
	return delay
}

// losesLocked draws whether a packet is lost.
func (n *Net) losesLocked(from, to *Host) bool {
	return n.loss > 0 && !from.client && !to.client && n.rand.Float64() < n.loss
}
