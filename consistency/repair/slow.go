package repair

import (
	"maps"
	"sync"
	"time"
)

// A peer counts as slow for slowFor, after it was late and sent no value in slowRounds rounds in a row.
const (
	slowRounds = 2
	slowFor    = 5 * time.Second
)

// slowPeers remembers which peers are not worth waiting for. A short timeout alone would not do: on a busy machine a
// healthy peer is late now and then, and it may have the only copy.
type slowPeers struct {
	mu sync.Mutex // guards of
	of map[uint64]streak
}

// streak counts the rounds in a row in which a peer was late and sent no value.
type streak struct {
	rounds  int
	changed time.Time
}

func (s streak) expired() bool { return time.Since(s.changed) > slowFor }

// note records the end of a call in a round that began at a time.
func (p *slowPeers) note(id uint64, began time.Time, inVain bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of == nil {
		p.of = make(map[uint64]streak)
	}
	maps.DeleteFunc(p.of, func(_ uint64, s streak) bool { return s.expired() })
	switch s := p.of[id]; {
	case !inVain:
		p.of[id] = streak{0, time.Now()}
	case !began.Before(s.changed): // one stall delays all concurrent rounds, and counts once
		p.of[id] = streak{s.rounds + 1, time.Now()}
	}
}

// hasAll reports whether all of these peers are slow.
func (p *slowPeers) hasAll(ids []uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		if s := p.of[id]; s.rounds < slowRounds || s.expired() {
			return false
		}
	}
	return true
}
