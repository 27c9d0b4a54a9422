package repair

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/timeslice"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/values"
)

// backfillBatch is how many keys are looked up in the backend at a time.
const backfillBatch = 2048

// Backfiller refills a backend that started empty, dropped values, or was replaced. It copies all missing values from
// peers, before clients read them, and before the backend of a peer is replaced, too.
type Backfiller struct {
	cluster *cluster.Bus
	replica *replica.Replica
	missing *values.Missing // of the replica
	peers   func() []members.Member
	rate    *budget.Limiter
	log     *zap.Logger
	served  atomic.Uint64 // bytes of the keys and values that the backfills of peers have requested

	mu        sync.Mutex
	status    BackfillStatus
	takeOvers map[uint64]*takeOver // by the id of the peer that leaves
}

// BackfillStatus describes the progress of a backfill.
type BackfillStatus struct {
	From    string // the peer that the current pass copies from; empty if no pass is running
	Looked  int64  // keys checked in this pass, out of about Of
	Of      int64
	Lacking int64 // checked keys whose values the backend lacked; they are fetched
	Fetched int64 // values fetched by all passes
	Passes  int64 // completed passes
	// Pending reports that the backend lacks values, or must be checked because it may.
	Pending bool
	// Blocked is why no backfill can run: a server does not respond, or the backend lacks values and the last pass
	// failed. It is empty otherwise.
	Blocked string
	// NoStats reports that the backfill is blocked because the servers cannot list their keys, as behind a proxy.
	// Waiting does not help then.
	NoStats bool
}

// NewBackfiller returns a Backfiller that serves the requests of peers at once; [Backfiller.Run] backfills the
// local backend. rate limits the transfers.
func NewBackfiller(c *cluster.Bus, r *replica.Replica, peers func() []members.Member, rate *budget.Limiter, log *zap.Logger) *Backfiller {
	f := &Backfiller{cluster: c, replica: r, missing: r.Missing, peers: peers, rate: rate, log: log, takeOvers: make(map[uint64]*takeOver)}
	c.HandleCall(wire.CallProgress, f.serveProgress)
	c.HandleStream(wire.StreamKeys, f.serveKeys)
	c.HandleStream(wire.StreamValues, f.serveValues)
	return f
}

// Status returns the progress.
func (f *Backfiller) Status() BackfillStatus {
	f.mu.Lock()
	st := f.status
	f.mu.Unlock()
	complete, blocked := f.missing.Completeness()
	st.Pending = !complete
	if blocked != nil {
		st.Blocked, st.NoStats = blocked.Error(), errors.Is(blocked, values.ErrUnlisted)
	}
	return st
}

// setBlocked records why no backfill can run, or nil, and logs when that begins and ends.
func (f *Backfiller) setBlocked(ctx context.Context, why error) {
	if ctx.Err() != nil {
		return // the shutdown caused the failure
	}
	_, was := f.missing.Completeness()
	f.missing.SetBlocked(why)
	switch {
	case why != nil && was == nil:
		f.log.Warn("the backfill is blocked: missing values are fetched only when they are read", zap.Error(why))
	case why == nil && was != nil:
		f.log.Info("the backfill is not blocked any more")
	}
}

// pass fetches from m the values of a query that the index names and the local backend lacks.
func (f *Backfiller) pass(ctx context.Context, m members.Member, q *query, hashes []attune.KeyHash) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f.mu.Lock()
	f.status.From, f.status.Looked, f.status.Lacking, f.status.Of = m.Name, 0, 0, int64(f.replica.Len())
	f.mu.Unlock()
	f.replica.Values.CaughtUp()
	began := time.Now()
	err := f.fetchLacking(ctx, m, q, hashes)
	f.mu.Lock()
	st := f.status
	f.status.From = ""
	if err == nil {
		f.status.Passes++
	}
	f.mu.Unlock()
	if err == nil && st.Lacking > 0 {
		f.log.Info("fetched missing values", zap.String("from", m.Name),
			zap.Int64("looked", st.Looked), zap.Int64("missing", st.Lacking), zap.Duration("took", time.Since(began)))
	}
	return err
}

// fetchLacking does the work of pass. If most values are missing, it takes all of m's in one stream. Otherwise m lists
// its keys, and is asked for the missing values among them.
func (f *Backfiller) fetchLacking(ctx context.Context, m members.Member, q *query, hashes []attune.KeyHash) error {
	if q.refills && len(hashes) == 0 && f.streamPays() {
		err := f.refill(ctx, m, q)
		if _, refused := errors.AsType[*cluster.RemoteError](err); !refused { // else m may still have some to send
			return err
		}
		f.restartProgress()
	}
	skips := func(key attune.Key) bool { return q.scope == recorded && !f.missing.Has(key.Hash) }
	return eachKeys(ctx, f.cluster, f.replica, m.ID, hashes, func(keys []attune.Key) error {
		looked := int64(len(keys))
		keys = slices.DeleteFunc(keys, skips)
		f.replica.Index.NoteReceived(int64(len(keys)))
		lacking, err := f.importMissing(ctx, m.ID, keys, q)
		f.noteProgress(m, looked, lacking)
		return err
	})
}

// streamPays reports whether the values that a refill would bring in vain cost less than to request the missing ones.
func (f *Backfiller) streamPays() bool {
	const requestBytes = 256 // as many bytes of a stream take about as long as to list and request a key
	missing, others, otherBytes := f.missing.Share()
	return missing > others && otherBytes <= missing*requestBytes
}

// refill receives all values of m, and keeps the missing ones.
func (f *Backfiller) refill(ctx context.Context, m members.Member, q *query) error {
	stream, err := f.cluster.Stream(ctx, m.ID, q.stream, nil)
	if err != nil {
		return err
	}
	defer stream.Close()
	_, err = f.replica.Transfer.ImportReporting(ctx, q.job, q.rate.Reader(ctx, stream), func(named, kept int64) {
		f.noteProgress(m, named, kept)
		f.noteFetched(kept)
	})
	return err
}

// restartProgress notes that the pass begins again with the peer's first key.
func (f *Backfiller) restartProgress() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.Looked = 0
}

func (f *Backfiller) noteProgress(from members.Member, looked, lacking int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.From = from.Name // another pass may have ended meanwhile
	f.status.Looked += looked
	f.status.Lacking += lacking
}

func (f *Backfiller) noteFetched(n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.Fetched += n
}

// fetchNamed requests the values of the keys of a query from m.
func (f *Backfiller) fetchNamed(ctx context.Context, m members.Member, q *query) error {
	for keys := range slices.Chunk(q.keys, backfillBatch) {
		ctx, cancel := context.WithTimeout(ctx, namedTimeout)
		_, err := f.importMissing(ctx, m.ID, keys, q)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// fetchEverything copies all values of m.
func (f *Backfiller) fetchEverything(ctx context.Context, m members.Member, q *query) error {
	n, err := f.importStream(ctx, m.ID, q.stream, nil, q)
	if err == nil {
		f.log.Info("fetched the values", zap.String("from", m.Name), zap.Int64("records", n))
	}
	return err
}

// eachKeys calls fn with all keys of a peer, backfillBatch at a time. The keys are valid until fn returns. If
// there are hashes, the peer may leave out other keys.
func eachKeys(ctx context.Context, c *cluster.Bus, r *replica.Replica, from uint64, hashes []attune.KeyHash, fn func(keys []attune.Key) error) error {
	request, err := binary.Append(nil, binary.LittleEndian, hashes)
	if err != nil {
		return err
	}
	stream, err := c.Stream(ctx, from, wire.StreamKeys, request)
	if err != nil {
		return err
	}
	defer stream.Close()
	in := bufio.NewReader(stream)
	keys := make([]attune.Key, 0, backfillBatch)
	for done := false; !done; {
		timeslice.Yield()
		text, err := readText(in)
		if err != nil {
			return errors.Join(fmt.Errorf("keys of a peer: %w", err), fn(keys))
		}
		done = len(text) == 0
		if !done {
			keys = append(keys, attune.Key{Text: text, Hash: r.Hash(text)})
		}
		if len(keys) < backfillBatch && !done {
			continue
		}
		if err := fn(keys); err != nil {
			return err
		}
		keys = keys[:0]
	}
	return nil
}

// importMissing copies the values of those keys that the backend lacks, and returns how many these are.
func (f *Backfiller) importMissing(ctx context.Context, from uint64, keys []attune.Key, q *query) (lacking int64, err error) {
	var missing []attune.Key
	err = q.job.Retry(ctx, func() (err error) {
		missing, err = f.missing.Among(ctx, keys)
		return err
	})
	if err != nil || len(missing) == 0 {
		return 0, err
	}
	var request []byte
	for _, key := range missing {
		request = appendText(request, key.Text)
	}
	fetch := func() error {
		fetched, err := f.importStream(ctx, from, wire.StreamValues, request, q)
		f.noteFetched(fetched)
		return err
	}
	if q.followed { // nothing tells whether the peer's server has restarted
		return int64(len(missing)), q.job.Retry(ctx, fetch)
	}
	return int64(len(missing)), fetch()
}

func (f *Backfiller) importStream(ctx context.Context, from uint64, kind byte, request []byte, q *query) (n int64, err error) {
	stream, err := f.cluster.Stream(ctx, from, kind, request)
	if err != nil {
		return 0, err
	}
	defer stream.Close()
	return f.replica.Transfer.Import(ctx, q.job, q.rate.Reader(ctx, stream))
}

// serveKeys streams the keys of this replica to a peer, for eachKeys.
func (f *Backfiller) serveKeys(ctx context.Context, _ uint64, request []byte, w io.Writer) error {
	hashes := make([]attune.KeyHash, len(request)/binary.Size(attune.KeyHash{}))
	if n, err := binary.Decode(request, binary.LittleEndian, hashes); err != nil || n != len(request) {
		return errRequest
	}
	out := bufio.NewWriter(countingWriter{w, &f.served})
	var buf []byte
	var failed error
	err := f.replica.Values.KeysOf(ctx, hashes, func(text []byte) bool {
		timeslice.Yield()
		buf = appendText(buf[:0], text)
		_, failed = out.Write(buf)
		return failed == nil
	})
	err = errors.Join(err, failed)
	if err != nil {
		return errors.Join(err, out.Flush()) // the keys so far are useful
	}
	if err := out.WriteByte(0); err != nil {
		return err
	}
	return out.Flush()
}

// serveValues streams the values of the requested keys to a peer, for importMissing.
func (f *Backfiller) serveValues(ctx context.Context, _ uint64, request []byte, w io.Writer) error {
	var keys [][]byte
	for len(request) > 0 {
		n := int(request[0])
		if n == 0 || len(request) < 1+n {
			return errRequest
		}
		keys, request = append(keys, request[1:1+n]), request[1+n:]
	}
	return f.replica.Transfer.ExportKeys(ctx, countingWriter{w, &f.served}, keys)
}

// countingWriter adds the bytes that it writes to a total.
type countingWriter struct {
	w     io.Writer
	total *atomic.Uint64
}

func (c countingWriter) Write(p []byte) (int, error) {
	c.total.Add(uint64(len(p)))
	return c.w.Write(p)
}

// appendText appends a key's text after one byte with its length, 1 to 255. A length of 0 ends a list of keys.
func appendText(b, text []byte) []byte {
	return append(append(b, byte(len(text))), text...)
}

func readText(r *bufio.Reader) ([]byte, error) {
	n, err := r.ReadByte()
	if err != nil {
		return nil, noEOF(err)
	}
	text := make([]byte, n)
	_, err = io.ReadFull(r, text)
	return text, noEOF(err)
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
