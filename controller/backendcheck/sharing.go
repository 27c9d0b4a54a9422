package backendcheck

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// membersEvery is how often the members are compared with those that were probed. The pause after a probe without
	// a result doubles from that to maxPause.
	membersEvery = 200 * time.Millisecond
	maxPause     = 30 * time.Second
	// callTimeout is how long a peer may look for a probe record.
	callTimeout = 3 * time.Second
)

// Sharing knows which peers use servers of this controller. Its methods may be called concurrently.
type Sharing struct {
	backends map[string]*backend // those on servers, by name; immutable

	mu    sync.Mutex // guards setup, and the peers of each backend
	setup uint64     // a random number that stands for this process with its current servers
}

type backend struct {
	*kvadapter.Shards
	possible atomic.Bool      // see Sharing.Possible
	peers    map[string]*peer // by name, so that a new instance replaces the former one
	unseen   bool             // some member was out of reach ever since this controller has started
}

// peer is the state of the probes of one backend at one peer.
type peer struct {
	id      uint64
	setup   uint64 // the peer's, from its last request or response; 0 before the first
	shares  bool   // the last result
	current bool   // there is a result, and neither side has changed its servers since
	pause   time.Duration
	due     time.Time
}

// request and response are the bodies of wire.CallShares.
type (
	request struct {
		From  string
		Setup uint64
		Probe probe
	}
	response struct {
		Setup uint64
		Found bool
	}
)

// NewSharing returns a Sharing for the backends of a controller, by their names.
func NewSharing(backends map[string]*kvadapter.Shards) *Sharing {
	s := &Sharing{backends: make(map[string]*backend)}
	for name, b := range backends {
		if b.Fleet() != nil {
			s.backends[name] = &backend{Shards: b, peers: make(map[string]*peer)}
		}
	}
	s.ServersChanged()
	return s
}

// Possible returns a cheap function that reports whether a peer uses servers of a backend, or may do so because no
// probe has had a result. A peer counts until it leaves or is replaced. The function is nil for a backend without
// servers.
func (s *Sharing) Possible(backend string) func() bool {
	if b := s.backends[backend]; b != nil {
		return b.possible.Load
	}
	return nil
}

// With reports whether a peer uses servers of a backend, which must have servers.
func (s *Sharing) With(backend, name string) (shares, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.backends[backend].peers[name]; p != nil {
		return p.shares, p.current
	}
	return false, false
}

// Warning names the peers that were found to use servers of this controller. It is empty if there are none.
func (s *Sharing) Warning() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var names []string
	for _, b := range s.backends {
		for name, p := range b.peers {
			if p.shares {
				names = append(names, name)
			}
		}
	}
	if names == nil {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf("backend servers are shared with %s, so one failed server can lose all copies of an item: give each controller its own servers",
		strings.Join(slices.Compact(names), ", "))
}

// ServersChanged has all peers probed again. They then probe again, too.
func (s *Sharing) ServersChanged() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setup = rand.Uint64() | 1
	for _, b := range s.backends {
		b.possible.Store(true)
		for name := range b.peers {
			b.outdateLocked(name)
		}
	}
}

// outdateLocked makes a probe of a peer due. It replaces the entry, so that a probe in progress has no effect.
func (b *backend) outdateLocked(name string) *peer {
	p := new(peer)
	if old := b.peers[name]; old != nil {
		p.id, p.setup, p.shares = old.id, old.setup, old.shares
	}
	b.peers[name] = p
	b.possible.Store(true)
	return p
}

// AnswerPeers serves the probes of peers.
func (s *Sharing) AnswerPeers(c *cluster.Cluster) {
	peers.HandleJSON(c, wire.CallShares, s.serve)
}

func (s *Sharing) serve(ctx context.Context, q request) (response, error) {
	s.mu.Lock()
	setup := s.setup
	for _, b := range s.backends {
		if p := b.peers[q.From]; p == nil || p.setup != q.Setup {
			b.outdateLocked(q.From).setup = q.Setup
		}
	}
	s.mu.Unlock()
	found, err := q.Probe.find(ctx, s.servers())
	if found > 0 {
		err = nil
	}
	return response{setup, found > 0}, err
}

// servers returns the servers of all backends.
func (s *Sharing) servers() (all []kvadapter.Batcher) {
	for _, b := range s.backends {
		all = append(all, b.EachServer()...)
	}
	return all
}

// Run probes the peers, and logs each new warning, until ctx ends. self is the name of this controller. counted returns
// the names of the members, including those that c does not know, and whether there are no further ones.
func (s *Sharing) Run(ctx context.Context, log *zap.Logger, c *cluster.Cluster, self string, counted func() (names []string, complete bool)) {
	logged, servers := "", len(s.servers())
	for ; ctx.Err() == nil; sleep.For(ctx, membersEvery) {
		if n := len(s.servers()); n != servers { // a removed server stays in use until its records have moved
			servers = n
			s.ServersChanged()
		}
		for _, b := range s.backends {
			s.check(ctx, c, self, counted, b)
		}
		warning := s.Warning()
		if warning != logged && warning != "" {
			log.Warn(warning)
		}
		logged = warning
	}
}

// check probes one backend at the peers for which that is due.
func (s *Sharing) check(ctx context.Context, c *cluster.Cluster, self string, counted func() ([]string, bool), b *backend) {
	names, complete := counted()
	members := c.Members()
	s.mu.Lock()
	q := request{self, s.setup, probe(rand.Uint64())}
	due, entries := b.dueLocked(members)
	b.unseen = !complete || !b.hasSeenLocked(names, members)
	b.publishLocked()
	s.mu.Unlock()
	if len(due) == 0 {
		return
	}

	servers := b.EachServer()
	q.Probe.put(ctx, servers)
	calling, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	responses, _ := peers.CallAll(calling, c, due, wire.CallShares, s.serve, q) // a peer that fails is asked again
	// That a peer has not found the record proves nothing unless all servers have stored and kept it.
	kept, _ := q.Probe.find(ctx, servers)
	q.Probe.remove(ctx, servers)

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range entries {
		if r, ok := responses[p.id]; ok && (r.Found || kept == len(servers)) {
			p.setup, p.shares, p.current = r.Setup, r.Found, true
		}
		p.pause = min(max(2*p.pause, membersEvery), maxPause)
		p.due = time.Now().Add(p.pause)
	}
	b.publishLocked()
}

// dueLocked brings the peers in line with the members, and returns those that are to be probed now.
func (b *backend) dueLocked(members []members.Member) (due []members.Member, entries []*peer) {
	for _, m := range members {
		p := b.peers[m.Name]
		same := p != nil && (p.id == m.ID || p.id == 0)
		if m.Left && same {
			delete(b.peers, m.Name)
		}
		if m.Self || !m.Alive || m.Cluster == 0 {
			continue
		}
		if p == nil || p.id != m.ID {
			p = b.outdateLocked(m.Name)
			p.id = m.ID
		}
		if !p.current && !time.Now().Before(p.due) {
			due, entries = append(due, m), append(entries, p)
		}
	}
	return due, entries
}

// hasSeenLocked reports whether each name is that of this controller, of a peer that it has seen alive, or of one that has
// left. A count would not do, as a former member could stand in for an unseen one.
func (b *backend) hasSeenLocked(names []string, members []members.Member) bool {
	exempt := make(map[string]bool)
	for _, m := range members {
		exempt[m.Name] = m.Self || m.Left
	}
	return !slices.ContainsFunc(names, func(name string) bool { return b.peers[name] == nil && !exempt[name] })
}

func (b *backend) publishLocked() {
	possible := b.unseen
	for _, p := range b.peers {
		possible = possible || p.shares || !p.current
	}
	b.possible.Store(possible)
}
