package admission

import (
	"slices"
	"sort"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/pressure"
)

const (
	// writeCost is the fixed cost of a write, in bytes.
	writeCost = 512
	// lightBatch is the largest cost, in bytes, of the consecutive writes of a light batch.
	lightBatch = 2 << 10
	// keptClaims is for how many claims an idle ticket keeps memory.
	keptClaims = 32
)

// Cost returns how many bytes a write counts for.
func Cost(op *attune.Op) int { return writeCost + len(op.Key.Text) + len(op.Value) }

// Shard has the queues for the room of one local shard.
type Shard struct {
	rank   int64 // tickets claim room in ascending order of this
	room   func() pressure.Room
	queues [weights]queue
}

// NewShard returns the queues of a shard. room is called from any goroutine, also within [Admission.Relieved], and
// must take no lock.
func (a *Admission) NewShard(room func() pressure.Room) *Shard {
	sh := &Shard{rank: a.shards.Add(1), room: room}
	for w := range weights {
		sh.queues[w] = queue{kind: forRoom, weight: w, held: new(budget.Account), shard: sh}
	}
	return sh
}

// Write is what one write, or several consecutive ones, need.
type Write struct {
	// Shard is the local replica of the key, or nil. Room is how many bytes the write adds to it.
	Shard *Shard
	Room  int
	// Window is how many bytes are in transit while the write waits for another controller.
	Window int
	// Quorum is set if the write is at linearizable or sequential.
	Quorum bool
}

// writes is what the writes of a batch need. They are executed in runs, with reads between them.
type writes struct {
	// claims has one claim for each shard, by rank. EnterWrites puts the claim on the window before them.
	claims      []claim
	run, most   load // of the current run, and the maximum of all runs
	trips       int  // how many runs use the window
	quorum      bool
	interrupted bool // see Ticket.Interrupted
}

// load is the bytes of a run of writes.
type load struct{ all, window int }

// AddWrite adds the next write of the batch to those for EnterWrites.
func (t *Ticket) AddWrite(w Write) {
	ws := &t.writes
	if ws.run.window == 0 && w.Window > 0 {
		ws.trips++
	}
	ws.run.window += w.Window
	ws.run.all += max(w.Room, w.Window)
	ws.most = load{max(ws.most.all, ws.run.all), max(ws.most.window, ws.run.window)}
	ws.quorum = ws.quorum || w.Quorum
	if w.Shard != nil {
		ws.claimOn(w.Shard).bytes += int64(w.Room)
	}
}

// AddRead records that a read follows. The writes before it will have left the window when those after it begin.
func (t *Ticket) AddRead() { t.writes.run = load{} }

// claimOn returns the claim on a shard, and inserts it if necessary.
func (ws *writes) claimOn(sh *Shard) *claim {
	at := sort.Search(len(ws.claims), func(i int) bool { return ws.claims[i].queue.shard.rank >= sh.rank })
	if at == len(ws.claims) || ws.claims[at].queue.shard != sh {
		ws.claims = slices.Insert(ws.claims, at, claim{queue: &sh.queues[light]})
	}
	return &ws.claims[at]
}

// EnterWrites claims what the added writes need. Once the engines have the writes, the caller calls Started.
func (t *Ticket) EnterWrites(now time.Time) bool {
	ws, of := &t.writes, light
	ws.interrupted = false
	if ws.most.all == 0 {
		return true
	}
	if ws.most.all > lightBatch {
		of = heavy
	}
	for i := range ws.claims {
		ws.claims[i].queue = &ws.claims[i].queue.shard.queues[of]
	}
	if ws.most.window > 0 {
		ws.claims = slices.Insert(ws.claims, 0, claim{queue: &t.a.windows[of].queue, bytes: int64(ws.most.window)})
	}
	return t.enter(ws.claims, now)
}

// Started releases the room that the ticket holds, as the engines count the writes from now on. It must be called
// before the batch waits for anything else: two controllers that forward to each other would block each other.
func (t *Ticket) Started(now time.Time) {
	for i := range t.writes.claims {
		if c := &t.writes.claims[i]; c.queue.kind == forRoom {
			t.a.release(c, false, now)
		}
	}
}

// Interrupted reports whether AwaitClient has released the claims of a batch that is not finished. Its remaining
// writes must enter again.
func (t *Ticket) Interrupted() bool { return t.writes.interrupted }

func (t *Ticket) leaveWrites(now time.Time) {
	ws := &t.writes
	if len(ws.claims) == 0 {
		return
	}
	t.Started(now)
	if window := &ws.claims[0]; window.held {
		t.a.resizeWindow(window, ws.trips, now)
		t.a.release(window, t.failed, now)
	}
	clear(ws.claims) // a shard that moves away must not stay in memory
	*ws = writes{claims: ws.claims[:0], interrupted: ws.interrupted}
	if cap(ws.claims) > keptClaims {
		ws.claims = nil
	}
}

// reasonIn returns why the ticket has to wait in q.
func (t *Ticket) reasonIn(q *queue) pressure.Reason {
	slowBackend := func(c claim) bool { return c.queue.kind == forRoom && c.queue.shard.room().Reason == pressure.Backend }
	switch {
	case q.kind == forMemory:
		return pressure.Memory
	case q.kind == forRoom:
		return q.shard.room().Reason
	case !t.writes.quorum:
		return pressure.Peer
	case slices.ContainsFunc(t.writes.claims, slowBackend):
		return pressure.Backend
	}
	return pressure.Quorum
}
