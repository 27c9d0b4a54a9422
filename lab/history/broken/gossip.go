package broken

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/attunekv/attune/lab/history"
)

// GossipFault is the defect of a [Gossip].
type GossipFault int

const (
	Causal      GossipFault = iota // none: effects are visible after their causes
	AnyOrder                       // updates are merged as they arrive, which is still eventual
	ItemByItem                     // causal, but occasionally a replica applies the state of another one item at a time
	NoTombs                        // a delete leaves no tombstone
	Dropping                       // some updates never arrive at one replica
	Amnesiac                       // some writes are acknowledged and not executed
	LastArrival                    // updates replace the existing item, whatever its version
	Wandering                      // reads are served by any replica
	CarelessCAS                    // cas does not compare
	Twofold                        // some increments are executed twice
	IdleDelete                     // a delete that finds no item does nothing
	Undoing                        // a conditional command undoes the sets and deletes that it has not seen
)

// entry is the entry of a replica for a key.
type entry struct {
	version uint64
	value   string
	dead    bool
}

// update is a write in transit.
type update struct {
	from, seq int
	deps      [replicas]int
	key       string
	it        entry
	due       uint64 // when it arrives
}

const (
	replicas = 3
	slow     = 800 // steps that an update may take
)

type replica struct {
	items map[string]entry
	floor uint64        // versions up to it were flushed
	seen  [replicas]int // by origin: all updates up to it
	clock uint64
	skew  uint64
	inbox []update
	copy  []string // keys still to be copied from peer
	peer  int
	goal  [replicas]int // peer's seen when the copy began
}

// Gossip is a store whose replicas execute commands independently and replicate them later, one
// step at a time.
type Gossip struct {
	Fault GossipFault // may be set before any command

	rand  *rand.Rand
	nodes [replicas]replica
	now   uint64
}

// NewGossip returns an empty store that uses the random numbers of r.
func NewGossip(f GossipFault, r *rand.Rand) *Gossip {
	c := &Gossip{Fault: f, rand: r}
	for i := range c.nodes {
		c.nodes[i].items = make(map[string]entry)
		c.nodes[i].skew = r.Uint64N(200)
	}
	return c
}

// merge merges an item of another replica.
func (c *Gossip) merge(n *replica, key string, it entry) {
	if key == "" {
		n.floor = max(n.floor, it.version)
	} else if c.Fault == NoTombs && it.dead {
		if n.items[key].version < it.version {
			delete(n.items, key)
		}
	} else if c.Fault == LastArrival || n.items[key].version < it.version {
		n.items[key] = it
	}
	n.clock = max(n.clock, it.version/replicas)
}

// item returns the entry of a replica for a key, and whether it serves it.
func (n *replica) item(key string) (it entry, live bool) {
	it = n.items[key]
	return it, it.version > n.floor && !it.dead
}

// deliver merges an update in transit, if it is due.
func (c *Gossip) deliver(at, which int) {
	n := &c.nodes[at]
	u := n.inbox[which]
	if u.seq <= n.seen[u.from] && c.Fault != AnyOrder && c.Fault != LastArrival {
		n.inbox = slices.Delete(n.inbox, which, which+1)
		return
	}
	if c.Fault != AnyOrder && c.Fault != LastArrival {
		for o, seq := range u.deps {
			if o != u.from && n.seen[o] < seq {
				return
			}
		}
		if n.seen[u.from] != u.seq-1 {
			return
		}
	}
	n.inbox = slices.Delete(n.inbox, which, which+1)
	n.seen[u.from] = max(n.seen[u.from], u.seq)
	if c.Fault == Dropping && at == 1 && c.rand.IntN(2) == 0 {
		return
	}
	c.merge(n, u.key, u.it)
}

// receive delivers all due updates to a replica.
func (c *Gossip) receive(at int) {
	n := &c.nodes[at]
	for which := 0; which < len(n.inbox); {
		before := len(n.inbox)
		if n.inbox[which].due <= c.now {
			c.deliver(at, which)
		}
		if len(n.inbox) == before {
			which++
		} else {
			which = 0 // others may depend on it
		}
	}
}

// step simulates one step of replication.
func (c *Gossip) step() {
	c.now++
	at := c.rand.IntN(replicas)
	n := &c.nodes[at]
	c.receive(at)
	if c.Fault != ItemByItem || c.rand.IntN(4) != 0 {
		return
	}
	if len(n.copy) > 0 {
		c.merge(n, n.copy[0], c.nodes[n.peer].items[n.copy[0]])
		n.copy = n.copy[1:]
		if len(n.copy) == 0 {
			c.merge(n, "", entry{version: c.nodes[n.peer].floor})
			for o, seq := range n.goal {
				n.seen[o] = max(n.seen[o], seq)
			}
		}
	} else if c.rand.IntN(10) == 0 {
		n.peer = (at + 1) % replicas
		n.goal = c.nodes[n.peer].seen
		n.copy = slices.Sorted(maps.Keys(c.nodes[n.peer].items))
		c.rand.Shuffle(len(n.copy), func(i, j int) { n.copy[i], n.copy[j] = n.copy[j], n.copy[i] })
	}
}

// Quiet delivers all updates.
func (c *Gossip) Quiet() {
	for at := range c.nodes {
		for len(c.nodes[at].copy) > 0 {
			c.step()
		}
	}
	c.now += slow
	for range replicas {
		for at := range c.nodes {
			c.receive(at)
		}
	}
}

// write assigns a version to an item and replicates it.
func (c *Gossip) write(at int, key, value string, dead bool) uint64 {
	n := &c.nodes[at]
	n.clock = max(n.clock+1, c.now*4+n.skew, n.items[key].version/replicas+1)
	it := entry{n.clock*replicas + uint64(at), value, dead}
	if c.Fault == Amnesiac && c.rand.IntN(20) == 0 {
		return it.version
	}
	c.merge(n, key, it)
	deps := n.seen
	n.seen[at]++
	for other := range c.nodes {
		if other != at {
			due := c.now + c.rand.Uint64N(30)
			if c.rand.IntN(5) == 0 {
				due = c.now + c.rand.Uint64N(slow)
			}
			c.nodes[other].inbox = append(c.nodes[other].inbox, update{at, n.seen[at], deps, key, it, due})
		}
	}
	return it.version
}

// join merges the state of b into a at once. A command that is decided by another replica
// requires that before its response, as that replica may have seen more than the client.
func (c *Gossip) join(a, b int) {
	for key, it := range c.nodes[b].items {
		c.merge(&c.nodes[a], key, it)
	}
	c.merge(&c.nodes[a], "", entry{version: c.nodes[b].floor})
	for o, seq := range c.nodes[b].seen {
		c.nodes[a].seen[o] = max(c.nodes[a].seen[o], seq)
	}
}

// gather gives a replica the newest entry of a key. With advanceClocks, it keeps conditional commands from undoing
// other writes.
func (c *Gossip) gather(at int, key string) {
	for other := range c.nodes {
		if c.nodes[other].items[key].version > c.nodes[at].items[key].version {
			c.join(at, other)
		}
	}
}

// advanceClocks makes all later writes newer than those of a replica.
func (c *Gossip) advanceClocks(to int) {
	for i := range c.nodes {
		c.nodes[i].clock = max(c.nodes[i].clock, c.nodes[to].clock)
	}
}

// Do executes op at a replica.
func (c *Gossip) Do(at int, op history.Op) history.Outcome {
	const home = 0
	c.step()
	switch op.Kind {
	case history.Get:
		if c.Fault == Wandering {
			at = c.rand.IntN(replicas)
		}
		if it, live := c.nodes[at].item(op.Key); live {
			return history.Outcome{Status: history.Hit, Value: it.value, Version: it.version}
		}
		return history.Outcome{Status: history.Miss}
	case history.Set:
		return history.Outcome{Status: history.Stored, Version: c.write(at, op.Key, op.Value, false)}
	case history.Delete:
		_, live := c.nodes[at].item(op.Key)
		if live || c.Fault != IdleDelete {
			c.write(at, op.Key, "", true)
		}
		if !live {
			return history.Outcome{Status: history.NotFound}
		}
		return history.Outcome{Status: history.Deleted}
	case history.Flush:
		c.write(at, "", "", true)
		return history.Outcome{Status: history.Flushed}
	}
	if at != home {
		c.join(home, at)
		defer c.join(at, home)
	}
	if c.Fault != Undoing {
		c.gather(home, op.Key)
		defer c.advanceClocks(home)
	}
	cur, live := c.nodes[home].item(op.Key)
	to := func(value string) history.Outcome {
		return history.Outcome{Status: history.Stored, Version: c.write(home, op.Key, value, false)}
	}
	switch {
	case op.Kind == history.Add && !live, op.Kind == history.Replace && live:
		return to(op.Value)
	case op.Kind == history.Add, op.Kind == history.Replace, (op.Kind == history.Append || op.Kind == history.Prepend) && !live:
		return history.Outcome{Status: history.NotStored}
	case op.Kind == history.Touch, op.Kind == history.Gat:
		if live && c.Fault == Undoing {
			to(cur.value)
		}
		return touched(op, item{present: live, value: cur.value, version: cur.version})
	case !live:
		return history.Outcome{Status: history.NotFound}
	case op.Kind == history.CAS && cur.version != op.Compare && c.Fault != CarelessCAS:
		return history.Outcome{Status: history.Exists}
	case op.Kind == history.CAS:
		return to(op.Value)
	case op.Kind == history.Append:
		return to(cur.value + op.Value)
	case op.Kind == history.Prepend:
		return to(op.Value + cur.value)
	}
	var n, times uint64 = 0, 1
	_, _ = fmt.Sscan(cur.value, &n)
	if c.Fault == Twofold && c.rand.IntN(20) == 0 {
		times = 2
	}
	if op.Kind == history.Incr {
		n += times * op.Delta
	} else {
		n -= min(n, times*op.Delta)
	}
	out := to(fmt.Sprint(n))
	out.Status, out.Number = history.Counted, n
	return out
}

// Empty removes all entries on all replicas, as if they had been flushed.
func (c *Gossip) Empty() {
	for i := range c.nodes {
		c.nodes[i].items = make(map[string]entry)
	}
}

// Again delivers an old update to all replicas, as if it had been kept elsewhere.
func (c *Gossip) Again(key, value string, version uint64) {
	for i := range c.nodes {
		c.merge(&c.nodes[i], key, entry{version, value, false})
	}
}

// Expire removes a key from all replicas, as it has expired.
func (c *Gossip) Expire(key string) {
	for i := range c.nodes {
		if it, live := c.nodes[i].item(key); live {
			it.dead = true
			c.nodes[i].items[key] = it
		}
	}
}

// Survey returns the content of all replicas.
func (c *Gossip) Survey(keys []string, at int64) history.Survey {
	s := history.Survey{Begin: at, End: at + 1, Nodes: make(map[string]map[string]history.Outcome)}
	for i := range c.nodes {
		read := make(map[string]history.Outcome)
		for _, key := range keys {
			read[key] = history.Outcome{Status: history.Miss}
			if it, live := c.nodes[i].item(key); live {
				read[key] = history.Outcome{Status: history.Hit, Value: it.value, Version: it.version}
			}
		}
		s.Nodes[fmt.Sprint("n", i)] = read
	}
	return s
}
