package writebehind

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// readKeys and readBytes limit one round trip; more would delay the earliest reads. A larger
	// value is fetched alone.
	readKeys  = 64
	readBytes = 1 << 20
	// maxReadsInFlight limits the concurrent round trips to a server. Beyond the first, one more starts for every
	// readKeys keys that wait.
	maxReadsInFlight = 4
)

// Got names the version and size of a value that a reader needs, and receives the backend's record for its key, or
// the error.
type Got struct {
	Stored attune.Version // 0 if no value is needed
	Size   int
	Record kvadapter.Record
	Err    error
}

// Read is a request for values: Got[i] receives the result for Keys[i]. It belongs to the Queue until Done is
// called.
type Read struct {
	Keys     []attune.Key
	Got      []Got
	Deadline time.Time // zero means no deadline
	Timeout  error     // the Err of values that were not fetched by Deadline
	Done     func()
	// Reader is that of the event loop which calls Get, or nil.
	Reader *kvadapter.LoopReader

	queue   *Queue
	left    atomic.Int32
	isCheck bool
}

// loopRead is a Read as a [kvadapter.Receiver].
type loopRead Read

func (r *loopRead) Receive(i int, rec kvadapter.Record, err error) {
	r.Got[i].Record, r.Got[i].Err = rec, err
	wanted{(*Read)(r), i}.finish()
}

func (r *loopRead) Retry(i int) {
	if closed := context.Cause(r.queue.ctx); closed != nil {
		r.Receive(i, kvadapter.Record{}, closed)
		return
	}
	r.queue.want(wanted{(*Read)(r), i})
}

// Load fetches one value as Get does, and waits for it. A backend that is not a [kvadapter.Batcher] may put the
// value into buf.
func (q *Queue) Load(ctx context.Context, key attune.Key, want Got, buf []byte) Got {
	if q.batcher == nil {
		want.Record, want.Err = q.o.Backend.Get(ctx, key, buf)
		return want
	}
	key.Text = append([]byte(nil), key.Text...) // the read may outlive this call
	fetched := make(chan struct{})
	r := &Read{Keys: []attune.Key{key}, Got: []Got{want}, Done: func() { close(fetched) }}
	if deadline, ok := ctx.Deadline(); ok {
		r.Deadline, r.Timeout = deadline, failure.BackendTimeout // it may reach a client
	}
	q.Get(r)
	select {
	case <-fetched:
		return r.Got[0]
	case <-ctx.Done():
		want.Err = context.Cause(ctx)
		return want
	}
}

// reading holds the pending reads of a serverQueue. Reads that arrive during a round trip share the next one, so
// that under load a read costs only a fraction of a round trip.
type reading struct {
	readers  sync.Mutex // guards the rest
	wanted   []wanted
	inFlight int
}

// wanted is one value of a Read.
type wanted struct {
	of *Read
	i  int
}

// finish counts the value as fetched, and ends the Read after its last one.
func (w wanted) finish() {
	if w.of.isCheck {
		w.of.queue.checked(&w.of.Got[w.i])
	}
	if w.of.left.Add(-1) == 0 {
		w.of.queue = nil // a Read is reused, and must not keep a replica alive
		w.of.Done()
	}
}

// Get asks the backend for values. It does not wait.
func (q *Queue) Get(r *Read) {
	n := len(r.Keys)
	r.left.Store(int32(n))
	if q.batcher == nil {
		q.getFromDisk(r)
		return
	}
	r.queue = q
	for i := range n { // r must not be used once its last key is added
		if !r.Reader.Get(q.o.Backend, r.Keys[i], r.Got[i].Size, (*loopRead)(r), i) {
			q.want(wanted{r, i})
		}
	}
}

// want adds a value to the next round trip to its server.
func (q *Queue) want(w wanted) {
	server := q.serverQueue(w.of.Keys[w.i])
	l := &server.gets
	if w.of.isCheck {
		l = &server.checks
	}
	l.readers.Lock()
	l.wanted = append(l.wanted, w)
	start := l.inFlight == 0 || (l.inFlight < maxReadsInFlight && len(l.wanted) >= l.inFlight*readKeys)
	if start {
		l.inFlight++
	}
	l.readers.Unlock()
	if start {
		q.running.Go(func() { q.read(l) })
	}
}

// readBatch holds the reusable buffers of one round trip.
type readBatch struct {
	all  []wanted
	keys []attune.Key
	got  []*Got
}

var readBatches = sync.Pool{New: func() any { return new(readBatch) }}

// read makes round trips until no read is pending.
func (q *Queue) read(l *reading) {
	t := readBatches.Get().(*readBatch)
	for l.next(t) {
		q.fetch(t)
		for i, w := range t.all {
			t.all[i], t.keys[i], t.got[i] = wanted{}, attune.Key{}, nil
			w.finish()
		}
	}
	readBatches.Put(t)
}

// next moves the next batch of reads to t. If there is none, it decrements inFlight and returns false.
func (r *reading) next(t *readBatch) bool {
	r.readers.Lock()
	defer r.readers.Unlock()
	if len(r.wanted) == 0 {
		r.inFlight--
		return false
	}
	t.all, t.keys, t.got = t.all[:0], t.keys[:0], t.got[:0]
	size := 0
	for _, w := range r.wanted {
		got := &w.of.Got[w.i]
		size += got.Size
		if n := len(t.all); n == w.of.keysPerTrip() || (n > 0 && size > readBytes) {
			break
		}
		t.all, t.keys, t.got = append(t.all, w), append(t.keys, w.of.Keys[w.i]), append(t.got, got)
	}
	rest := copy(r.wanted, r.wanted[len(t.all):])
	clear(r.wanted[rest:])
	r.wanted = r.wanted[:rest]
	return true
}

// fetch makes one round trip for the reads that have not timed out, with their latest deadline.
func (q *Queue) fetch(t *readBatch) {
	var last time.Time
	now, n, endless := time.Now(), 0, false
	for i, w := range t.all {
		d := w.of.Deadline
		if !d.IsZero() && !now.Before(d) {
			t.got[i].Err = w.of.Timeout
			continue
		}
		if d.IsZero() {
			endless = true
		} else if d.After(last) {
			last = d
		}
		t.keys[n], t.got[n] = t.keys[i], t.got[i]
		n++
	}
	if n == 0 {
		return
	}
	ctx := q.ctx
	if !endless {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, last, t.all[0].of.Timeout)
		defer cancel()
	}
	large := slices.ContainsFunc(t.got[:n], func(got *Got) bool { return got.Size >= kvadapter.Large })
	for i, found := range q.fetchKeys(ctx, t.keys[:n], large) {
		t.got[i].Record, t.got[i].Err = found.Record, found.Err
	}
}

// Fetch asks the backend for the records of keys, and yields the index and the result of each. sizes has the expected
// sizes of their values, of which about readBytes are in memory at a time. It does not share a round trip with other
// reads. The results for equal keys may share one Value.
func (q *Queue) Fetch(ctx context.Context, keys []attune.Key, sizes []int) iter.Seq2[int, Got] {
	return func(yield func(int, Got) bool) {
		for first, end := 0, 0; first < len(keys); first = end {
			for bytes := 0; end < len(keys) && bytes < readBytes; end++ {
				bytes += sizes[end]
			}
			for i, got := range q.fetchKeys(ctx, keys[first:end], slices.Max(sizes[first:end]) >= kvadapter.Large) {
				if !yield(first+i, got) {
					return
				}
			}
		}
	}
}

// fetchKeys makes one round trip. large is the hint of [kvadapter.Batcher.GetMulti].
func (q *Queue) fetchKeys(ctx context.Context, keys []attune.Key, large bool) []Got {
	got := make([]Got, len(keys))
	if q.batcher == nil {
		for i, key := range keys {
			got[i].Record, got[i].Err = q.o.Backend.Get(ctx, key, nil)
		}
		return got
	}
	recs, errs := make([]kvadapter.Record, len(keys)), make([]error, len(keys))
	q.batcher.GetMulti(ctx, keys, large, recs, errs)
	for i := range keys {
		got[i].Record, got[i].Err = recs[i], errs[i]
	}
	return got
}
