package cluster

import (
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/workers"
)

// callCost is roughly the memory in bytes that a call needs while it is executed, besides its request.
const callCost = 8 << 10

// requests tracks the calls from peers: which were received, and how much memory the running ones use.
type requests struct {
	account *budget.Account
	bytes   [256]atomic.Int64 // memory of the running calls, by kind
	workers workers.Pool

	mu       sync.Mutex
	received map[uint64]*window // ids of the calls of each peer
}

// admit reports whether a request of n bytes fits its kind's part of the account, and if so counts it. The only
// request of a kind always fits. If admit returns true, the caller calls done afterwards.
func (rs *requests) admit(kind byte, n int) bool {
	cost := int64(callCost + n)
	if held := rs.bytes[kind].Add(cost) - cost; !rs.account.Admits(held, cost) {
		rs.bytes[kind].Add(-cost)
		return false
	}
	rs.account.Add(cost)
	return true
}

func (rs *requests) done(kind byte, n int) {
	cost := int64(callCost + n)
	rs.bytes[kind].Add(-cost)
	rs.account.Add(-cost)
}

// window detects duplicate calls. It has the newest id of a peer's calls, and records which of the last windowLen ids
// were received.
type window struct {
	newest uint64
	seen   [windowLen / 64]uint64 // a bitmap, indexed by id modulo windowLen
}

const (
	windowLen = 4096
	// maxWindows limits the peers whose calls are remembered.
	maxWindows = 1024
	// restartGap is how far an id must lie behind the newest one to be attributed to a new process of the peer.
	restartGap = 1 << 32
)

// isNew reports whether a call is received for the first time. A network that delivers a frame twice
// must not have a command executed twice.
func (rs *requests) isNew(from, id uint64) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	w := rs.received[from]
	if w == nil {
		if rs.received == nil || len(rs.received) >= maxWindows { // the map includes past processes
			rs.received = make(map[uint64]*window)
		}
		w = &window{newest: id - restartGap}
		rs.received[from] = w
	}
	ahead := int64(id - w.newest)
	switch {
	case ahead >= windowLen || ahead <= -restartGap:
		w.seen = [windowLen / 64]uint64{}
		w.newest = id
	case ahead > 0:
		for ; w.newest != id; w.newest++ {
			next := (w.newest + 1) % windowLen
			w.seen[next/64] &^= 1 << (next % 64)
		}
	case ahead <= -windowLen:
		return false
	}
	at := id % windowLen
	bit := uint64(1) << (at % 64)
	unseen := w.seen[at/64]&bit == 0
	w.seen[at/64] |= bit
	return unseen
}
