package memcached

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/resource/limits"
)

// This file keeps the connections to memcached servers within their part of the open files.

const (
	// loanIdle is how long a server keeps borrowed files that it does not use, while others lack some.
	loanIdle = time.Second
	// rebalanceEvery limits how often a shortage makes the pool look at all servers.
	rebalanceEvery = 10 * time.Millisecond
)

// FilePool lends open files to the servers that have concurrent calls. No call depends on a loan, so a server that hangs
// with all of them stops no other. A nil FilePool sets no limit.
type FilePool struct {
	total, loops int

	mu         sync.Mutex // guards the fields below
	servers    map[*memcachedServer]bool
	common     int // the files for lending
	lent       int
	share      int64 // the most that one server may borrow
	rebalanced time.Time
}

// NewFilePool returns a pool of n open files. loops is the number of event loops that have a [LoopReader].
func NewFilePool(n, loops int) *FilePool {
	return &FilePool{total: n, loops: loops, servers: make(map[*memcachedServer]bool)}
}

// callFiles are the files for the calls of one server. It keeps a loan between calls, so that the connection is reused.
type callFiles struct {
	readTurn  chan struct{} // capacity 1: held while a read uses the server's own file
	idleLoans chan struct{} // a token for each borrowed file that no call uses
	borrowed  atomic.Int64  // changes under FilePool.mu
	keepUntil atomic.Int64  // when the loans count as unused, in nanoseconds since the server was created
}

// fileKind tells which file a call uses.
type fileKind int

const (
	uncountedFile fileKind = iota // there is no FilePool
	readFile                      // the server's own for reads
	sideFile                      // that of sideConn, for a write that gets no loan
	borrowedFile
)

// add counts the servers, unless they are closed already.
func (p *FilePool) add(servers []*memcachedServer) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range servers {
		if !s.retired.Load() {
			p.servers[s] = true
		}
	}
	p.divideLocked()
}

// remove gives the files of a closed server to the others.
func (p *FilePool) remove(s *memcachedServer) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.servers, s)
	p.recallLocked(s, 0)
	p.divideLocked()
}

func (p *FilePool) divideLocked() {
	var loops int
	loops, p.common = limits.DivideServerFiles(p.total, len(p.servers), p.loops)
	for s := range p.servers {
		s.loops.setLimit(loops)
	}
	p.rebalanceLocked()
}

// rebalanceLocked recalls the loans of idle servers, and gives the busy ones equal shares.
func (p *FilePool) rebalanceLocked() {
	p.rebalanced = time.Now()
	busy := 0
	for s := range p.servers {
		if int64(p.rebalanced.Sub(s.created)) < s.calls.keepUntil.Load() {
			busy++
		} else {
			p.recallLocked(s, 0)
		}
	}
	busy = max(busy, 1)
	p.share = int64((p.common + busy - 1) / busy)
	for s := range p.servers {
		p.recallLocked(s, p.share)
	}
}

// recallLocked takes back the idle loans of a server beyond keep.
func (p *FilePool) recallLocked(s *memcachedServer, keep int64) {
	for s.calls.borrowed.Load() > keep {
		select {
		case <-s.calls.idleLoans:
			p.repayLocked(s)
		default:
			return
		}
	}
}

func (p *FilePool) repayLocked(s *memcachedServer) {
	s.calls.borrowed.Add(-1)
	if s.hasSurplus() {
		_ = s.client.Close()
		s.large.closeIdle()
	}
	p.lent--
}

// borrow reports whether the server gets a further file. The caller must pass that to release.
func (p *FilePool) borrow(s *memcachedServer) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.calls.borrowed.Load() >= int64(s.options.maxIdle) {
		return false
	}
	available := func() bool { return p.lent < p.common && s.calls.borrowed.Load() < p.share }
	if !available() && time.Since(p.rebalanced) >= rebalanceEvery {
		p.rebalanceLocked()
	}
	if !available() {
		return false
	}
	p.lent++
	s.calls.borrowed.Add(1)
	return true
}

// acquire takes a file for a call: own, which is readFile or sideFile, or a borrowed one.
func (p *FilePool) acquire(ctx context.Context, s *memcachedServer, own fileKind) (fileKind, error) {
	if p == nil {
		return uncountedFile, nil
	}
	turn := s.side.turn
	if own == readFile {
		turn = s.calls.readTurn
		select {
		case turn <- struct{}{}:
			return own, nil
		default:
		}
	}
	s.calls.keepUntil.Store(int64(time.Since(s.created) + loanIdle))
	select {
	case <-s.calls.idleLoans:
		return borrowedFile, nil
	default:
	}
	if p.borrow(s) {
		return borrowedFile, nil
	}
	file := own
	select {
	case turn <- struct{}{}:
	case <-s.calls.idleLoans:
		file = borrowedFile
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	case <-time.After(s.timeout):
		return 0, s.allBusy()
	}
	p.lendIdle(s) // files may have come free for the calls that still wait
	return file, nil
}

// lendIdle gives the server a further file that no call holds yet, if one is free.
func (p *FilePool) lendIdle(s *memcachedServer) {
	if p != nil && p.borrow(s) {
		p.release(s, borrowedFile)
	}
}

// release returns the file of a call.
func (p *FilePool) release(s *memcachedServer, file fileKind) {
	switch file {
	case uncountedFile:
	case readFile:
		<-s.calls.readTurn
	case sideFile:
		<-s.side.turn
	case borrowedFile:
		p.mu.Lock()
		defer p.mu.Unlock()
		if s.retired.Load() || s.calls.borrowed.Load() > p.share {
			p.repayLocked(s)
		} else {
			s.calls.idleLoans <- struct{}{}
		}
	}
}

// callLimit returns how many connections the calls of the server may have now.
func (s *memcachedServer) callLimit() int {
	if s.files == nil {
		return s.options.maxIdle
	}
	return min(1+int(s.calls.borrowed.Load()), s.options.maxIdle)
}

// hasSurplus reports whether calls have more connections than they may use at once.
func (s *memcachedServer) hasSurplus() bool { return s.slots.open.Load() > int64(s.callLimit()) }
