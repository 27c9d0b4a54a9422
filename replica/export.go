package replica

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
)

// Export writes, for [Replica.Import], the value of every item whose bytes this replica has. It goes key by key
// while the replica is in use, so an item that is written or evicted meanwhile may be missing. Expired items are
// included, as no single replica decides when expiry takes effect. The items of flushed prefixes are included too,
// as a [Purge] needs their keys; Export therefore reads by hash. Memory does not grow with the number of items; no
// lock is held while w writes. Errors: [ErrNoScan], the backend's, w's.
func (r *Replica) Export(ctx context.Context, w io.Writer) error {
	if r.memory != nil {
		return r.exportLocal(ctx, w)
	}
	return r.export(ctx, w, func(each func(text []byte) bool) error { return r.Values.Keys(ctx, each) })
}

// WriteState writes the state for a restart, for [Replica.ReadState]: the index as of the IndexSnapshot, followed by the
// values that only this process has, as Export writes them. It returns the errors of WriteTo and Export.
func (c *IndexSnapshot) WriteState(ctx context.Context, w io.Writer) error {
	if _, err := c.WriteTo(w); err != nil {
		return err
	}
	if c.replica.Values.Promises().Durable {
		return nil // the engine syncs a disk
	}
	return c.replica.exportLocal(ctx, w)
}

// exportLocal writes the values that only this process has. Over cache servers these are the queued ones: a state replaces
// the log, which has their only other copy. Peers are no help if all are killed: their logs grow alike, so they write their
// states at the same moment.
func (r *Replica) exportLocal(ctx context.Context, w io.Writer) error {
	out := newRecordWriter(w)
	if err := r.Values.Local(ctx, out.write); err != nil {
		return err
	}
	return out.end()
}

// ExportKeys is [Replica.Export] for the given keys, so the backend need not list its keys. Keys whose bytes this
// replica lacks are skipped.
func (r *Replica) ExportKeys(ctx context.Context, w io.Writer, texts [][]byte) error {
	return r.export(ctx, w, func(each func(text []byte) bool) error {
		for _, text := range texts {
			if !each(text) {
				break
			}
		}
		return context.Cause(ctx)
	})
}

// export writes the bytes of the keys that list yields until each returns false.
func (r *Replica) export(ctx context.Context, w io.Writer, list func(each func(text []byte) bool) error) error {
	x := exporter{r: r, ctx: ctx, out: newRecordWriter(w)}
	var failed error
	err := list(func(text []byte) bool {
		failed = x.add(text)
		return failed == nil
	})
	if failed == nil {
		failed = x.flush()
	}
	err = cmp.Or(err, failed)
	if err != nil {
		return err
	}
	return x.out.end()
}

// recordBatch limits the records that are read from or written to an external backend in one round trip.
const recordBatch = 256

// exporter writes records, and asks a backend outside this process for many at a time.
type exporter struct {
	r   *Replica
	ctx context.Context
	out *recordWriter

	value []byte // reused

	texts []byte // backs the texts of keys
	keys  []attune.Key
	got   []Got
	size  int // bytes of the values to fetch
}

// add writes the bytes of a key, or batches it.
func (x *exporter) add(text []byte) error {
	key := attune.Key{Text: text, Hash: x.r.Hash(text)}
	if x.r.memory != nil {
		it, err := x.r.Get(x.ctx, attune.Key{Hash: key.Hash}, x.value, false)
		return x.write(text, &it, err)
	}
	x.texts = append(x.texts, text...)
	key.Text = x.texts[len(x.texts)-len(text):]
	var got Got
	x.r.Lacks(attune.Key{Hash: key.Hash}, &got)
	x.keys, x.got, x.size = append(x.keys, key), append(x.got, got), x.size+got.Size
	if len(x.keys) < recordBatch && x.size < values.BatchBytes {
		return nil
	}
	return x.flush()
}

// flush writes the batched keys' bytes.
func (x *exporter) flush() error {
	var keys []attune.Key
	var sizes []int
	var ask []*Got
	for i := range x.got {
		if got := &x.got[i]; got.Stored != 0 {
			keys, sizes, ask = append(keys, x.keys[i]), append(sizes, got.Size), append(ask, got)
		}
	}
	for i, found := range x.r.queue.Fetch(x.ctx, keys, sizes) {
		ask[i].Record, ask[i].Err = found.Record, found.Err
	}
	for i, key := range x.keys {
		it, ok, err := x.r.TryGet(attune.Key{Hash: key.Hash}, &x.got[i], false)
		if !ok { // it was written meanwhile
			it, err = x.r.Get(x.ctx, key, nil, false)
		}
		if err := x.write(key.Text, &it, err); err != nil {
			return err
		}
	}
	clear(x.got) // release the values
	x.texts, x.keys, x.got, x.size = x.texts[:0], x.keys[:0], x.got[:0], 0
	return nil
}

// write writes the fetched record of a key.
func (x *exporter) write(text []byte, it *attune.Item, err error) error {
	switch {
	case errors.Is(err, ErrGone), errors.Is(err, ErrBusy), err == nil && it.Version == 0:
		return nil // evicted or overwritten since it was listed
	case err != nil:
		return err
	}
	if x.r.memory != nil && len(it.Value) < kvadapter.Large {
		x.value = it.Value
	}
	return x.out.write(text, it.Stored, it.Value)
}
