package replica

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/writebehind"
)

// Import reads what [Replica.Export] wrote and keeps, as Restore does, those bytes that the index
// names by then and the backend does not have; n is their number. It may be called while the
// replica is used. A record that the backend rejects as too large is skipped: a read will find it
// missing. So is one for which an external backend has no space, as others may fit; but a durable
// backend must store all, so Import waits for space. Records stored before an error remain valid.
//
// rd is read ahead, except for a [bufio.Reader] of at least 64 KiB, which is left at the end of the
// stream. Errors: [ErrCorrupt], rd's, the backend's, the cause of ctx, which does not interrupt a
// read of rd; [io.ErrUnexpectedEOF] if it ended early.
func (r *Replica) Import(ctx context.Context, rd io.Reader) (n int64, err error) {
	in := r.importer(ctx, rd)
	err = in.read()
	if kept := in.flush(); err == nil {
		err = kept // else the records read so far are kept
	}
	if err != nil {
		err = fmt.Errorf("records from a peer: %w", err)
	}
	return in.n, err
}

// ReadState reads what [IndexSnapshot.WriteState] wrote, before the replica is used. Errors: those
// of Install and Import.
func (r *Replica) ReadState(ctx context.Context, rd io.Reader) error {
	if err := r.Install(rd); err != nil || !r.Immediate() {
		return err
	}
	_, err := r.Import(ctx, rd)
	return err
}

func (r *Replica) importer(ctx context.Context, rd io.Reader) *importer {
	return &importer{r: r, ctx: ctx, src: sumReader{r: bufio.NewReaderSize(rd, recordBuffer)}, skip: make([]byte, kvadapter.Large)}
}

// importer stores records in batches, as a round trip to an external backend for each would take
// far longer than receiving them.
type importer struct {
	r   *Replica
	ctx context.Context
	src sumReader
	n   int64 // records kept

	recs   []content
	memory []byte // that keys of recs are in, and values that are not large
	size   int    // of values of recs
	skip   []byte // buffer for data that is skipped
	head   [13 + maxKey]byte
}

// content is the bytes of a version, or what is known of them.
type content struct {
	key    attune.Key
	stored attune.Version
	size   int
	value  []byte
}

// read reads all records, and stores all but the last batch.
func (in *importer) read() error {
	src := &in.src
	if err := src.read(in.head[:1]); err != nil {
		return err
	}
	if in.head[0] != recordFormat && in.head[0] != recordFormatOwn {
		return fmt.Errorf("%w: format %d, this version knows %d", ErrCorrupt, in.head[0], recordFormat)
	}
	src.own = in.head[0] == recordFormatOwn
	for n := uint64(0); ; n++ {
		more, err := in.record()
		if err != nil {
			return err
		}
		if !more {
			if err := src.read(in.head[:8]); err != nil {
				return err
			}
			if want := le.Uint64(in.head[:]); n != want {
				return fmt.Errorf("%w: %d records, want %d", ErrCorrupt, n, want)
			}
			return src.check()
		}
	}
}

// record reads a record, and takes it if the index names it. It returns false at the end.
func (in *importer) record() (more bool, err error) {
	if in.ctx.Err() != nil {
		return false, context.Cause(in.ctx)
	}
	src, head := &in.src, in.head[:]
	if err := src.read(head[:1]); err != nil {
		return false, err
	}
	length := int(head[0])
	if length == 0 {
		return false, nil
	}
	if length > maxKey {
		return false, fmt.Errorf("%w: key of %d bytes", ErrCorrupt, length)
	}
	if err := src.read(head[1 : 13+length]); err != nil {
		return false, err
	}
	size := le.Uint32(head[9:])
	if size > maxValue {
		return false, fmt.Errorf("%w: value of %d bytes", ErrCorrupt, size)
	}
	if err := in.take(head[13:13+length], attune.Version(le.Uint64(head[1:])), int(size)); err != nil {
		return false, err
	}
	if len(in.recs) == recordBatch || in.size >= recordBytes {
		return true, in.flush()
	}
	return true, nil
}

// take reads a value, and takes it if the index names it. Only then does it allocate.
func (in *importer) take(text []byte, stored attune.Version, size int) error {
	rec := content{key: attune.Key{Text: text, Hash: in.r.Hash(text)}, stored: stored, size: size}
	s := in.r.segment(rec.key.Hash)
	s.mu.Lock()
	named := in.r.names(s, rec.key, stored, size)
	queued := named && in.r.queue.Value(rec.key.Hash, stored) != nil
	s.mu.Unlock()
	if !named || queued {
		for ; size > 0; size -= len(in.skip) {
			if err := in.src.read(in.skip[:min(size, len(in.skip))]); err != nil {
				return err
			}
		}
		return in.src.check()
	}
	in.memory = append(in.memory, text...)
	rec.key.Text = in.memory[len(in.memory)-len(text):]
	if size < kvadapter.Large {
		in.memory = slices.Grow(in.memory, size)[:len(in.memory)+size]
		rec.value = in.memory[len(in.memory)-size:]
	} else { // it will be handed over
		rec.value = make([]byte, size)
	}
	if err := in.src.read(rec.value); err != nil {
		return err
	}
	if err := in.src.check(); err != nil {
		return err
	}
	in.recs, in.size = append(in.recs, rec), in.size+size
	return nil
}

// flush stores the batch.
func (in *importer) flush() (err error) {
	if in.r.memory != nil {
		for i := 0; i < len(in.recs) && err == nil; i++ {
			err = in.storeInMemory(&in.recs[i])
		}
	} else {
		err = in.send()
	}
	clear(in.recs) // release large values
	in.recs, in.memory, in.size = in.recs[:0], in.memory[:0], 0
	return err
}

// storeInMemory keeps a record in this process, unless it is there.
func (in *importer) storeInMemory(rec *content) error {
	if err := context.Cause(in.ctx); err != nil {
		return err
	}
	if in.r.hasRecord(rec.key.Hash) {
		return nil
	}
	kept, err := in.r.restore(rec, nil)
	if kept && err == nil {
		in.n++
	}
	if errors.Is(err, kvadapter.ErrTooLarge) {
		return nil
	}
	return err
}

// send writes the records that an external backend lacks.
func (in *importer) send() error {
	lacking, failed := in.r.lacking(in.ctx, in.recs)
	all := newOutcomes(len(lacking))
	for i := range lacking {
		if kept, _ := in.r.restore(&lacking[i], all.next()); !kept {
			all.pending--
		}
	}
	err := all.wait(in.ctx, func(err error) {
		switch {
		case err == nil:
			in.n++
		case !errors.Is(err, kvadapter.ErrTooLarge) && !errors.Is(err, kvadapter.ErrFull):
			failed = cmp.Or(failed, err)
		}
	})
	return cmp.Or(err, failed)
}

// names reports whether the index names stored, of size bytes, for key.
func (r *Replica) names(s *segment, key attune.Key, stored attune.Version, size int) bool {
	e := r.lookup(s, key.Hash)
	return e != nil && !e.bare() && e.stored == stored && int(e.size) == size
}

// Lacking returns the keys whose bytes the index names and the backend lacks. Nothing counts as
// read. Errors: the backend's, the cause of ctx.
func (r *Replica) Lacking(ctx context.Context, keys []attune.Key) (lacking []attune.Key, err error) {
	var named []content
	for _, key := range keys {
		s := r.segment(key.Hash)
		s.mu.Lock()
		if e := r.lookup(s, key.Hash); e != nil && !e.bare() && r.queue.Version(key.Hash) == 0 && !r.forgotten(e) {
			named = append(named, content{key: key, stored: e.stored, size: int(e.size)})
		}
		s.mu.Unlock()
	}
	missing, err := r.lacking(ctx, named)
	for _, rec := range missing {
		lacking = append(lacking, rec.key)
	}
	return lacking, err
}

// InBackend reports for each of keys whether the backend has the bytes of version stored[i], or
// need not have them, as the index names others or none. Queued bytes do not count. An error is the
// backend's, for those keys that it did not answer for.
func (r *Replica) InBackend(ctx context.Context, keys []attune.Key, stored []attune.Version) (in []bool, failed error) {
	in = make([]bool, len(keys))
	var recs []content
	var asked []attune.Key
	var of []int
	for i, key := range keys {
		s := r.segment(key.Hash)
		s.mu.Lock()
		switch e := r.lookup(s, key.Hash); {
		case e == nil || e.bare() || e.stored != stored[i]:
			in[i] = true
		case r.queue.Version(key.Hash) == 0:
			recs, asked, of = append(recs, content{key: key, stored: e.stored, size: int(e.size)}), append(asked, key), append(of, i)
		}
		s.mu.Unlock()
	}
	found := r.queue.Fetch(ctx, asked)
	for n, i := range of {
		var err error
		in[i], err = r.has(&recs[n], &found[n].Record, found[n].Err)
		failed = cmp.Or(failed, err)
	}
	return in, failed
}

// lacking returns those of recs whose bytes the backend does not have, up to the first
// error.
func (r *Replica) lacking(ctx context.Context, recs []content) (lacking []content, err error) {
	keys := make([]attune.Key, len(recs))
	for i := range recs {
		keys[i] = recs[i].key
	}
	found := r.queue.Fetch(ctx, keys)
	for i := range recs {
		has, err := r.has(&recs[i], &found[i].Record, found[i].Err)
		if err != nil {
			return lacking, err
		}
		if !has {
			lacking = append(lacking, recs[i])
		}
	}
	return lacking, nil
}

// has reports whether the backend's response matches rec.
func (r *Replica) has(rec *content, found *kvadapter.Record, err error) (bool, error) {
	if err != nil {
		if errors.Is(err, kvadapter.ErrNotFound) {
			err = nil
		}
		return false, err
	}
	return r.wrote(&attune.Item{Stored: rec.stored, Size: rec.size}, found), nil
}

// Restore is read repair: it stores it.Value, a peer's bytes of version it.Stored, if the index
// still names them. It returns when the backend has them. A Value of [kvadapter.Large] or more is
// handed over. Errors: the backend's, the cause of ctx.
func (r *Replica) Restore(ctx context.Context, key attune.Key, it attune.Item) error {
	one := newOutcomes(1)
	kept, err := r.restore(&content{key, it.Stored, len(it.Value), it.Value}, one.next())
	if !kept || r.memory != nil {
		return err
	}
	return cmp.Or(one.wait(ctx, func(outcome error) { err = outcome }), err)
}

// RestoreLater is Restore that does not wait for a backend outside this process.
func (r *Replica) RestoreLater(key attune.Key, it attune.Item) {
	_, _ = r.restore(&content{key, it.Stored, len(it.Value), it.Value}, nil)
}

func (r *Replica) restore(rec *content, done func(error)) (kept bool, err error) {
	defer r.compact()
	s := r.segment(rec.key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	return r.restoreLocked(s, rec, done)
}

// restoreLocked queues the bytes if the backend is elsewhere, and done is called with the outcome.
func (r *Replica) restoreLocked(s *segment, rec *content, done func(error)) (kept bool, err error) {
	key := rec.key
	if !r.names(s, key, rec.stored, rec.size) {
		return false, nil
	}
	e, i := s.find(key.Hash)
	if e.keyLen() == 0 { // until now it was known by its hash only
		s.beforeChange(i)
		r.count(s, e, -1)
		e.meta |= uint64(len(key.Text)&0xff) << keyShift
		r.count(s, e, 1)
	}
	if r.memory != nil {
		return true, r.store(s, e, key, rec.value)
	}
	record := kvadapter.Record{Stamp: kvadapter.Stamp{Gen: r.gen, Version: rec.stored}, Value: rec.value}
	// Queue them under the entry's current version, or the bytes of a superseded version in between
	// would count as newer.
	r.queue.Put(writebehind.Entry{Key: key, Version: e.version, Record: record, Spare: true}, done)
	return true, nil
}
