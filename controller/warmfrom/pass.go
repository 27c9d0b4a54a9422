package warmfrom

import (
	"errors"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/servers/oldfleet"
)

// In the first phase of a move, each controller passes the commands of its clients to the old servers, and the cluster
// stores none of their keys. So clients of the cluster and clients of the old servers see one cache.

var errPassing = errors.New("not executed: these keys are still on the servers of warm-from; use the login or the address of their namespace")

// passage is the state of the first phase: commands are passed, then held, then released for good.
type passage struct {
	on       atomic.Bool   // true until the release
	released chan struct{} // closed by the release
	inFlight sync.WaitGroup
	passed   atomic.Int64 // commands

	mu   sync.Mutex // guards the rest, and additions to inFlight
	held bool
	// removedAt is when this controller has last removed items of the move from the cluster, in Unix milliseconds.
	removedAt int64
}

func (p *passage) noteRemoval(at int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removedAt = max(p.removedAt, at)
}

func (p *passage) lastRemoval() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.removedAt
}

// enter reports whether the first phase lasts. If so, it does until the caller has called inFlight.Done. While commands
// are held, enter waits for the release.
func (p *passage) enter() bool {
	if !p.on.Load() {
		return false
	}
	p.mu.Lock()
	held := p.held
	if !held {
		p.inFlight.Add(1)
	}
	p.mu.Unlock()
	if held {
		<-p.released
	}
	return !held
}

// lasts is like enter, for a caller that only asks.
func (p *passage) lasts() bool {
	entered := p.enter()
	if entered {
		p.inFlight.Done()
	}
	return entered
}

// hold makes further commands wait, and reports whether they did not before.
func (p *passage) hold() (first bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	first = p.on.Load() && !p.held
	p.held = true
	return first
}

// isEnding reports whether commands are held or released.
func (p *passage) isEnding() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.held || !p.on.Load()
}

// release ends the first phase once no command is in flight, and reports whether it had lasted until then.
func (p *passage) release() (first bool) {
	p.hold()
	p.inFlight.Wait()
	first = p.on.Swap(false)
	if first {
		close(p.released)
	}
	return first
}

// Passes reports whether the move is in its first phase.
func (o *Fleet) Passes() bool { return o.passage.on.Load() && !o.waits }

// PassesPort reports whether the commands are passed that arrive at a port with some namespace. o may be nil.
func (o *Fleet) PassesPort(port namespace.Prefix) bool {
	return o != nil && o.Passes() && covers(o.fleet.Namespace, port)
}

// Covers reports whether the old servers may have a key. o may be nil.
func (o *Fleet) Covers(key []byte) bool {
	return o != nil && !o.waits && o.fleet.Namespace.Contains(key)
}

// covers reports whether all keys of a port belong to the namespace of a move.
func covers(move, port namespace.Prefix) bool { return move == "" || move == port }

// announcement returns what peers have to know of this controller's move.
func (o *Fleet) announcement() members.Move {
	if !o.Passes() {
		return members.Move{}
	}
	return o.move()
}

// move returns what a controller with this setting announces while it passes commands.
func (o *Fleet) move() members.Move {
	return members.Move{Layout: uint64(o.layout), Namespace: string(o.fleet.Namespace)}
}

// Lacks reports whether this controller would serve a separate cache at a port, as a peer passes the commands of that port
// and this controller has no such setting. o may be nil.
func (o *Fleet) Lacks(peer members.Move, port namespace.Prefix) bool {
	hasTakenOver := o != nil && uint64(o.layout) == peer.Layout && string(o.fleet.Namespace) == peer.Namespace // the peer will follow
	return covers(namespace.Prefix(peer.Namespace), port) && !o.PassesPort(port) && !hasTakenOver
}

// Pass has the old servers execute ops in the background, in any order, and calls done. The caller sets Key, Op and
// Dialect of each request. If passed is false, the cluster has taken over meanwhile, and nothing was executed.
func (o *Fleet) Pass(requests []oldfleet.Request, done func(passed bool)) {
	o.background(func() { done(o.pass(requests)) })
}

func (o *Fleet) pass(requests []oldfleet.Request) bool {
	if !o.passage.enter() {
		return false
	}
	defer o.passage.inFlight.Done()
	for i := range requests {
		requests[i].Verb, requests[i].Server = oldfleet.Pass, o.serverFor(&requests[i])
	}
	oldfleet.Do(requests)
	o.passage.passed.Add(int64(len(requests)))
	return true
}

var plainGet = &attune.Op{Verb: attune.Get, Mode: attune.WantValue}

// serverFor returns the server for a passed command. If the clients' hash leaves a choice, it is the first server that has
// the key, and a write removes the key from the others.
func (o *Fleet) serverFor(r *oldfleet.Request) *oldfleet.Server {
	var looks []oldfleet.Request
	o.fleet.Pick(r.Key, func(s *oldfleet.Server) { // a Look would take the right to renew an invalidated item
		looks = append(looks, oldfleet.Request{Server: s, Verb: oldfleet.Pass, Key: r.Key, Op: plainGet, Dialect: oldfleet.Text})
	})
	if len(looks) == 1 {
		return looks[0].Server
	}
	oldfleet.Do(looks)
	forNewKey := looks[crc32.ChecksumIEEE(r.Key)%uint32(len(looks))].Server
	holders := slices.DeleteFunc(looks, func(l oldfleet.Request) bool { return l.Result(0).Status != attune.Hit })
	if len(holders) == 0 {
		return forNewKey
	}
	if !shard.OnlyReads(r.Op) {
		others := holders[1:]
		for i := range others {
			others[i].Verb = oldfleet.Delete
		}
		oldfleet.Do(others)
	}
	return holders[0].Server
}
