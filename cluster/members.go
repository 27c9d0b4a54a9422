package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"go.uber.org/zap"
)

const (
	// forgetAfter is how long a dead member is kept and searched for. memberlist drops
	// it after 30 s, and a partition may last longer.
	forgetAfter = 24 * time.Hour
	// maxUnlisted limits the peers that are known from their handshake only.
	maxUnlisted = 1024
)

// Member describes a controller.
type Member struct {
	Name   string
	ID     uint64
	Peer   string // host:port of its peer port
	Gossip string // ip:port
	Listen string // address for clients
	// ListenAlso is a second one: with TLS if Listen has none, or without. May be empty.
	ListenAlso string
	Admin      string // address of the admin API
	// AdminTLS reports whether Admin uses TLS.
	AdminTLS bool
	Cluster  uint64 // [Hash] of the cluster it belongs to, 0 for none
	Kind     string
	Expect   int
	Alive    bool // according to gossip, and not in a foreign cluster
	Left     bool // it left on purpose: see [Cluster.Leave]
	Self     bool
	Ready    bool // it announces that it serves clients
	Servers  Servers
}

// members is the member table, by name. A controller that restarts with the same name and
// another id replaces its previous instance.
type members struct {
	c      *Cluster
	wakeup chan struct{} // capacity 1: the table has changed
	// failed has capacity 1: a member has died or left.
	failed chan struct{}

	mu       sync.Mutex
	byName   map[string]*record // without this controller
	byID     map[uint64]*record
	unlisted map[uint64]endpoint // by id, from HELLOs; not in byID
	version  chan struct{}       // closed and replaced on every change
}

type record struct {
	name   string
	gossip string // ip:port
	meta
	alive      bool
	aliveSince time.Time // start of the latest period in which it was alive
	diedAt     time.Time // end of that period
	leftAt     time.Time // when it announced that it leaves
}

// soonestFailure is the least time in which memberlist detects a failure: three probe intervals.
const soonestFailure = 1500 * time.Millisecond

// left reports whether the member left on purpose, and did not fail. Gossip that the announcement
// overtook looks like a return, but the death that follows comes too soon for a failure.
func (r *record) left() bool {
	return !r.alive && (r.leftAt.After(r.aliveSince) || r.diedAt.Sub(r.leftAt) < soonestFailure)
}

// aliveSince returns when the member with an id was last found alive again.
func (m *members) aliveSince(id uint64) (at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil {
		at = r.aliveSince
	}
	return at
}

func (m *members) open(c *Cluster) {
	m.c, m.wakeup, m.version = c, make(chan struct{}, 1), make(chan struct{})
	m.failed = make(chan struct{}, 1)
	m.byName, m.byID, m.unlisted = make(map[string]*record), make(map[uint64]*record), make(map[uint64]endpoint)
}

// changed wakes all goroutines that wait for a change.
func (m *members) changed() {
	m.mu.Lock()
	m.changedLocked()
	m.mu.Unlock()
}

func (m *members) changedLocked() {
	close(m.version)
	m.version = make(chan struct{})
	select {
	case m.wakeup <- struct{}{}:
	default:
	}
}

// change returns a channel that is closed at the next change.
func (m *members) change() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.version
}

// notify calls the function registered with OnChange.
func (m *members) notify() {
	for {
		select {
		case <-m.wakeup:
			ports := slices.Collect(maps.Values(*m.c.ports.Load()))
			for _, p := range append(ports, m.c.Port) {
				if fn := p.onChange.Load(); fn != nil {
					(*fn)()
				}
			}
		case <-m.c.ctx.Done():
			return
		}
	}
}

// Members returns all known controllers by name, including this one and dead ones.
func (c *Cluster) Members() []Member {
	m := &c.members
	m.mu.Lock()
	all := make([]Member, 0, len(m.byName)+1)
	for _, r := range m.byName {
		all = append(all, m.memberLocked(r))
	}
	m.mu.Unlock()
	all = append(all, c.self())
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Member returns the controller with an id, dead or alive.
func (c *Cluster) Member(id uint64) (Member, bool) {
	if id == c.o.ID {
		return c.self(), true
	}
	m := &c.members
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil {
		return m.memberLocked(r), true
	}
	return Member{}, false
}

// MayFlushPrefix returns an error if a member has a release that would go on serving the items of a
// flushed prefix. A failed member counts, as it may only be partitioned.
func (c *Cluster) MayFlushPrefix() error {
	m := &c.members
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, r := range m.byName {
		if r.noPrefixes && !r.left() && !foreign(r.cluster, c.hash.Load()) {
			return fmt.Errorf("not executed: controller %s has a release without flush_prefix; upgrade it", name)
		}
	}
	return nil
}

// self describes this controller.
func (c *Cluster) self() Member {
	own := c.meta()
	self := own.member(c.o.Name, true, true)
	self.Gossip = c.GossipAddr()
	return self
}

func (m *members) memberLocked(r *record) Member {
	out := r.member(r.name, r.alive && !foreign(r.cluster, m.c.hash.Load()), false)
	out.Gossip, out.Left = r.gossip, r.left()
	return out
}

func (m *meta) member(name string, alive, self bool) Member {
	return Member{
		Name: name, ID: m.id, Peer: m.peer, Listen: Reachable(m.listen, m.peer), ListenAlso: Reachable(m.also, m.peer), Admin: Reachable(m.admin, m.peer), AdminTLS: m.adminTLS, Cluster: m.cluster,
		Kind: m.kind, Expect: int(m.expect), Alive: alive, Self: self, Ready: m.ready && alive, Servers: m.servers,
	}
}

// endpoint is the address at which a peer is dialed.
type endpoint struct {
	addr string // "" if unknown
	tls  bool   // it accepts TLS
}

// endpoint returns the address of the peer with an id.
func (c *Cluster) endpoint(id uint64) endpoint {
	m := &c.members
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil {
		return endpoint{r.peer, r.tls}
	}
	return m.unlisted[id]
}

// helloReceived resets the backoff of all links to the peer, which is alive. It keeps the
// peer's address, so that a response can be sent before gossip announces the peer.
func (c *Cluster) helloReceived(h *hello, tls bool) {
	m := &c.members
	m.mu.Lock()
	if m.byID[h.from] == nil && h.peer != "" {
		if len(m.unlisted) >= maxUnlisted {
			for id := range m.unlisted {
				delete(m.unlisted, id) // any one: gossip announces real members
				break
			}
		}
		m.unlisted[h.from] = endpoint{h.peer, tls}
	}
	m.mu.Unlock()
	c.linksMu.RLock()
	defer c.linksMu.RUnlock()
	for class := range classes {
		if l := c.links[linkKey{h.from, class}]; l != nil {
			l.resetBackoff()
		}
	}
}

// update stores the metadata that gossip has of a live member.
func (m *members) update(name, gossip string, info meta) {
	m.mu.Lock()
	r := m.byName[name]
	if r == nil {
		r = &record{name: name}
		m.byName[name] = r
	}
	oldID := r.id
	if oldID == info.id || m.byID[oldID] != r {
		oldID = 0 // or the id has another name now
	}
	delete(m.byID, oldID)
	// A member that announces a change after it left has returned. The exception is that
	// it is no longer ready: such an update may arrive after the call callLeave.
	if !r.alive || r.meta != info && info.ready && r.leftAt.After(r.aliveSince) {
		r.alive, r.aliveSince = true, time.Now()
	}
	r.meta, r.gossip = info, gossip
	m.byID[r.id] = r
	delete(m.unlisted, r.id)
	m.changedLocked()
	m.mu.Unlock()
	if oldID != 0 {
		m.c.unlink(oldID)
	}
}

// markDead records that a member died or left.
func (m *members) markDead(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byName[name]; r != nil && r.alive {
		m.markDeadLocked(r)
	}
}

func (m *members) markDeadLocked(r *record) {
	r.alive, r.diedAt = false, time.Now()
	m.changedLocked()
	select {
	case m.failed <- struct{}{}:
	default:
	}
}

// markDeadExcept records that all members died except those.
func (m *members) markDeadExcept(living []*memberlist.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, r := range m.byName {
		if r.alive && !slices.ContainsFunc(living, func(n *memberlist.Node) bool { return n.Name == name }) {
			m.markDeadLocked(r)
		}
	}
}

// dropDead removes members that have been dead for longer than forgetAfter.
func (m *members) dropDead() {
	var gone []uint64
	m.mu.Lock()
	for name, r := range m.byName {
		if !r.alive && time.Since(r.diedAt) > forgetAfter {
			delete(m.byName, name)
			if m.byID[r.id] == r {
				delete(m.byID, r.id)
				gone = append(gone, r.id)
			}
			m.changedLocked()
		}
	}
	m.mu.Unlock()
	for _, id := range gone {
		m.c.unlink(id)
	}
}

// countAlive returns the number of live members without this one, whether a member failed,
// and how long ago the last failure was.
func (m *members) countAlive() (alive int, failed bool, ago time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var last time.Time
	for _, r := range m.byName {
		switch {
		case r.alive:
			alive++
		case !r.left() && r.diedAt.After(last):
			last = r.diedAt
		}
	}
	return alive, !last.IsZero(), time.Since(last)
}

// addresses returns the gossip addresses of all members without this one.
func (m *members) addresses() (alive, dead []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for r := range maps.Values(m.byName) {
		if r.alive {
			alive = append(alive, r.gossip)
		} else {
			dead = append(dead, r.gossip)
		}
	}
	return alive, dead
}

// unlink closes the links to an id that is not used any more.
func (c *Cluster) unlink(id uint64) {
	c.linksMu.Lock()
	defer c.linksMu.Unlock()
	for class := range classes {
		key := linkKey{id, class}
		if l := c.links[key]; l != nil {
			l.cancel()
			delete(c.links, key)
		}
	}
}

// delegate has the callbacks of memberlist. It calls most of them under its lock, so they
// neither call memberlist nor block. A replaced memberlist runs on for a while, and its
// callbacks are ignored.
type delegate struct {
	c  *Cluster
	at *advertised // announced by this memberlist
}

func (d delegate) obsolete() bool { return d.c.advertised.Load() != d.at }

var (
	_ memberlist.Delegate         = delegate{}
	_ memberlist.EventDelegate    = delegate{}
	_ memberlist.AliveDelegate    = delegate{}
	_ memberlist.MergeDelegate    = delegate{}
	_ memberlist.ConflictDelegate = delegate{}
)

// NodeMeta returns the metadata of this controller.
func (d delegate) NodeMeta(int) []byte {
	own := d.c.meta()
	return own.append(nil) // within the limit: checked by openGossip
}

func (d delegate) NotifyJoin(n *memberlist.Node)   { d.update(n) }
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.update(n) }

func (d delegate) update(n *memberlist.Node) {
	if n.Name == d.c.o.Name || d.obsolete() {
		return
	}
	if info, err := parseMeta(n.Meta); err == nil { // else NotifyAlive rejected it
		d.c.members.update(n.Name, n.Address(), info)
	}
}

func (d delegate) NotifyLeave(n *memberlist.Node) {
	if !d.obsolete() {
		d.c.members.markDead(n.Name)
	}
}

// NotifyAlive rejects controllers that cannot be members of this cluster.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == d.c.o.Name {
		return nil // an echo, or a name conflict, for which memberlist calls NotifyConflict
	}
	why := d.c.checkNode(n)
	if why != nil {
		d.c.warnings.error(net.JoinHostPort(n.Addr.String(), fmt.Sprint(n.Port)), "rejected a controller found by gossip: "+why.Error())
	}
	return why
}

// mergeRefused is the prefix of errors of NotifyMerge: memberlist passes on only their text.
const mergeRefused = "rejected the exchange of members: "

// NotifyMerge prevents two clusters from exchanging their members.
func (d delegate) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		if n.State != memberlist.StateAlive || n.Name == d.c.o.Name {
			continue
		}
		if why := d.c.checkNode(n); why != nil {
			d.c.warnings.error(n.Address(), mergeRefused+why.Error())
			return errors.New(mergeRefused + why.Error())
		}
	}
	return nil
}

// checkNode returns why a controller must not become a member, or nil.
func (c *Cluster) checkNode(n *memberlist.Node) error {
	info, err := parseMeta(n.Meta)
	if err != nil {
		return fmt.Errorf("%s cannot be identified: %w", printable([]byte(n.Name)), err)
	}
	if err := c.checkPeerKind(n.Name, info.kind, info.cluster, info.adopts); err != nil {
		return err
	}
	switch own := c.hash.Load(); {
	case foreign(info.cluster, own):
		c.members.clusterChanged(n.Name, info)
		return fmt.Errorf("%s belongs to cluster %016x, this controller to %016x: they are never merged; correct --join", n.Name, info.cluster, own)
	case info.id == c.o.ID:
		return fmt.Errorf("%s has the id of this controller, %016x: one of them has a copy of the other's data directory", n.Name, info.id)
	}
	return nil
}

// clusterChanged records that a known controller has joined another cluster.
func (m *members) clusterChanged(name string, info meta) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byName[name]; r != nil && r.id == info.id && r.cluster != info.cluster {
		r.cluster = info.cluster
		m.changedLocked()
	}
}

func (d delegate) NotifyMsg([]byte)                {}
func (d delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState and MergeRemoteState exchange which members left. memberlist itself does not
// send that to a member that has marked them dead already.
func (d delegate) LocalState(bool) []byte { return d.c.members.encodeLeft() }

func (d delegate) MergeRemoteState(b []byte, _ bool) {
	if !d.obsolete() {
		d.c.members.mergeLeft(b)
	}
}

// NotifyConflict handles two members with the same name.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	d.c.seeds.addConflict(existing, other)
	if existing.Name != d.c.o.Name {
		d.c.log.Debug("two controllers have the same name, or one has changed its address",
			zap.String("name", existing.Name), zap.String("at", existing.Address()), zap.String("and", other.Address()))
		return
	}
	if info, err := parseMeta(other.Meta); err == nil {
		d.c.nameConflict(endpoint{info.peer, info.tls}, other.Address())
	}
}
