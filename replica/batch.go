package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/timeslice"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
)

// readMany is a [values.Reader].
func (r *Replica) readMany(ctx context.Context, job *values.Job, list values.Listing, fn values.ValueFunc) error {
	x := batchReader{r: r, ctx: ctx, job: job, fn: fn}
	var failed error
	err := list(func(text []byte) bool {
		failed = x.add(text)
		return failed == nil
	})
	if failed == nil {
		failed = x.flush()
	}
	return cmp.Or(err, failed)
}

// batchReader reads values, and asks a backend outside this process for many at a time.
type batchReader struct {
	r   *Replica
	ctx context.Context
	job *values.Job
	fn  values.ValueFunc

	value []byte // reused

	texts []byte // backs the texts of keys
	keys  []attune.Key
	got   []Got
	size  int // bytes of the values to fetch
}

// add reads the value of a key, or batches it.
func (x *batchReader) add(text []byte) error {
	key := attune.Key{Text: text, Hash: x.r.Hash(text)}
	if x.r.memory != nil {
		it, err := x.r.Get(x.ctx, attune.Key{Hash: key.Hash}, x.value, false)
		return x.emit(text, &it, err)
	}
	x.texts = append(x.texts, text...)
	key.Text = x.texts[len(x.texts)-len(text):]
	var got Got
	x.r.NeedsFetch(attune.Key{Hash: key.Hash}, &got)
	x.keys, x.got, x.size = append(x.keys, key), append(x.got, got), x.size+got.Size
	if len(x.keys) < values.BatchLen && x.size < values.BatchBytes {
		return nil
	}
	return x.flush()
}

// flush reads the values of the batch.
func (x *batchReader) flush() error {
	timeslice.Yield()
	keys := make([]attune.Key, 0, len(x.got))
	sizes := make([]int, 0, len(x.got))
	ask := make([]*Got, 0, len(x.got))
	for i := range x.got {
		if got := &x.got[i]; got.Stored != 0 {
			keys, sizes, ask = append(keys, x.keys[i]), append(sizes, got.Size), append(ask, got)
		}
	}
	_ = x.job.Retry(x.ctx, func() (unavailable error) { // the errors stay in x.got
		for i, found := range x.r.queue.Fetch(x.ctx, keys, sizes) {
			ask[i].Record, ask[i].Err = found.Record, found.Err
			if errors.Is(found.Err, kvadapter.ErrUnavailable) {
				unavailable = found.Err
			}
		}
		return unavailable
	})
	for i, key := range x.keys {
		it, ok, err := x.r.TryGet(attune.Key{Hash: key.Hash}, &x.got[i], false)
		if !ok { // it was written meanwhile
			it, err = x.r.Get(x.ctx, key, nil, false)
		}
		if err := x.emit(key.Text, &it, err); err != nil {
			return err
		}
	}
	clear(x.got) // release the values
	x.texts, x.keys, x.got, x.size = x.texts[:0], x.keys[:0], x.got[:0], 0
	return nil
}

// emit passes on the result of a read.
func (x *batchReader) emit(text []byte, it *attune.Item, err error) error {
	switch {
	case errors.Is(err, ErrMissing), errors.Is(err, ErrBusy), err == nil && it.Version == 0:
		return nil // evicted or overwritten since it was listed
	case err != nil:
		return err
	}
	if x.r.memory != nil && len(it.Value) < kvadapter.Large {
		x.value = it.Value
	}
	return x.fn(text, it.Stored, it.Value)
}
