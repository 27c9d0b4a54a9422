package session

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// Prefetcher prefetches the memory that the next commands of several sessions will touch, so that these commands do not wait for
// their cache misses one after the other. Each session prefetches for the rest of its own pipeline. The zero value is ready for use.
type Prefetcher struct {
	lookups []shard.Lookup
	key     []byte // memory for the stored form of a key
}

// AddFirst adds the first command of input, which s is about to receive, unless s has earlier input.
func (p *Prefetcher) AddFirst(s *Session, input []byte) {
	if s.work != nil {
		return
	}
	text := protocol.FirstKey(input)
	if text == nil {
		return
	}
	if prefix := s.client.namespace(); prefix != "" {
		p.key = prefix.AppendKey(p.key[:0], text)
		text = p.key
	}
	key := attune.Key{Text: text}
	sh := s.dispatch.gate.Table().Route(&key)
	if sh == nil {
		return
	}
	s.dispatch.positions.Prefetch(sh.Number)
	if sh.Level != consistency.Linearizable { // AddAnswered handles linearizable reads
		p.lookups = append(p.lookups, shard.Lookup{Replica: sh.Replica, Hash: key.Hash})
	}
}

// AddAnswered adds the current command of s, if that is a read whose barrier has ended. Memory that was prefetched before the
// barrier has left the cache by then.
func (p *Prefetcher) AddAnswered(s *Session) {
	if !s.exec.AwaitsBarrier() {
		return
	}
	key := &s.work.batch[s.next].Op.Key
	if sh := s.dispatch.route(key); sh != nil {
		p.lookups = append(p.lookups, shard.Lookup{Replica: sh.Replica, Hash: key.Hash})
	}
}

// Prefetch prefetches for the commands that were added since its last call.
func (p *Prefetcher) Prefetch() {
	shard.PrefetchAll(p.lookups)
	clear(p.lookups) // do not keep a replica alive that moves to another controller
	p.lookups = p.lookups[:0]
}
