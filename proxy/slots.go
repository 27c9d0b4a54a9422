package proxy

import (
	"sync"

	"github.com/attunekv/attune"
)

// slots has the slots that no session uses, each with its last round. The controllers keep the receipts of one round for each
// slot, so the fewer slots there are, the less memory they need.
type slots struct {
	mu   sync.Mutex
	free []attune.WriteID
}

// take returns the slot that was used last, or the zero WriteID.
func (all *slots) take() (id attune.WriteID) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if last := len(all.free) - 1; last >= 0 {
		id, all.free = all.free[last], all.free[:last]
	}
	return id
}

func (all *slots) takeAll() (ids []attune.WriteID) {
	all.mu.Lock()
	defer all.mu.Unlock()
	ids, all.free = all.free, nil
	return ids
}

func (all *slots) give(ids ...attune.WriteID) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.free = append(all.free, ids...)
}
