package writebehind

import (
	"context"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/workers"
)

// A backend that is not a Batcher reads one value a call, from a disk or from a cache, and the caller cannot tell which.
// A disk needs many reads at a time, while for a cache one goroutine is the cheapest. So as long as reads wait, one more
// reader is on its way. It gets to run when a processor is idle, as it is once the other readers wait for the disk.

const (
	// maxDiskReaders limits the concurrent reads of all queues that share a budget; each may block a thread. A queue may
	// always have maxReadsInFlight.
	maxDiskReaders = 64
	// maxDiskBytes is the size of the values being read at which no further reader starts.
	maxDiskBytes = maxReadsInFlight * readBytes
)

// diskReads holds the pending reads of a backend that is not a Batcher.
type diskReads struct {
	pool workers.Pool

	mu       sync.Mutex // guards the rest
	wanted   []wanted
	readers  int
	starting bool // one of the readers has not run yet
	bytes    int  // of the values being read
}

func (q *Queue) getFromDisk(r *Read) {
	d := &q.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range r.Keys {
		d.wanted = append(d.wanted, wanted{r, i})
	}
	q.addReaderLocked()
}

// addReaderLocked starts a reader if reads wait, and the limits allow it.
func (q *Queue) addReaderLocked() {
	d := &q.disk
	allowed := d.readers < max(maxDiskReaders/q.o.Budget.Shards(), maxReadsInFlight) && d.bytes < maxDiskBytes
	if allowed && len(d.wanted) > 0 && !d.starting {
		d.readers++
		d.starting = true
		q.running.Add(1)
		d.pool.Go(q.readDisk)
	}
}

// readDisk reads values until none is pending, or the other readers have reached maxDiskBytes.
func (q *Queue) readDisk() {
	defer q.running.Done()
	d := &q.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	d.starting = false
	for len(d.wanted) > 0 && d.bytes < maxDiskBytes {
		w := d.wanted[0]
		d.wanted[0] = wanted{}
		d.wanted = d.wanted[1:]
		size := w.of.Got[w.i].Size
		d.bytes += size
		q.addReaderLocked()
		d.mu.Unlock()
		q.readOne(w)
		w.finish()
		d.mu.Lock()
		d.bytes -= size
	}
	d.readers--
}

// readOne sets the result of w.
func (q *Queue) readOne(w wanted) {
	r, got, ctx := w.of, &w.of.Got[w.i], q.ctx
	switch {
	case r.Deadline.IsZero():
	case time.Until(r.Deadline) <= 0:
		got.Err = r.Timeout
		return
	case !q.durable: // a timer cannot interrupt the read of a file
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, r.Deadline, r.Timeout)
		defer cancel()
	}
	got.Record, got.Err = q.o.Backend.Get(ctx, r.Keys[w.i], nil)
}
