package server

import (
	"sync"
	"sync/atomic"
)

// places counts connections of one kind, in all and for each address. The zero value is ready.
type places struct {
	all atomic.Int64 // it changes only under mu

	mu     sync.Mutex
	byHost map[string]int
}

// take counts a connection, unless that would exceed a limit. mostPerHost does not apply if it is 0, or if host is empty.
func (p *places) take(host string, most, mostPerHost int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	isHostFull := mostPerHost > 0 && host != "" && p.byHost[host] >= mostPerHost
	if isHostFull || p.count() >= int64(most) {
		return false
	}
	if p.byHost == nil {
		p.byHost = make(map[string]int)
	}
	p.byHost[host]++
	p.all.Add(1)
	return true
}

// free undoes a successful take.
func (p *places) free(host string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byHost[host]--
	if p.byHost[host] == 0 {
		delete(p.byHost, host)
	}
	p.all.Add(-1)
}

func (p *places) count() int64 { return p.all.Load() }
