package transfer

import (
	"context"
	"io"
)

// Export writes, for [Transfer.Import], the value of every item whose bytes this replica has. It goes key by key
// while the replica is in use, so an item that is written or evicted meanwhile may be missing. Expired items are
// included, as no single replica decides when expiry takes effect. The items of flushed prefixes are included too,
// as a purge needs their keys; Export therefore reads by hash. Memory does not grow with the number of items; no
// lock is held while w writes. Errors: [values.ErrNoScan], the backend's, w's.
func (t *Transfer) Export(ctx context.Context, w io.Writer) error {
	if t.values.Promises().Immediate {
		return t.exportLocal(ctx, w)
	}
	return t.export(ctx, w, func(each func(text []byte) bool) error { return t.values.Keys(ctx, each) })
}

// WriteState writes the state for a restart, for [Transfer.ReadState]: the index as of the IndexSnapshot, followed by the
// values that only this process has, as Export writes them. It returns the errors of WriteTo and Export.
func (c *IndexSnapshot) WriteState(ctx context.Context, w io.Writer) error {
	if _, err := c.WriteTo(w); err != nil {
		return err
	}
	if c.t.values.Promises().Durable {
		return nil // the engine syncs a disk
	}
	return c.t.exportLocal(ctx, w)
}

// exportLocal writes the values that only this process has. Over cache servers these are the queued ones: a state replaces
// the log, which has their only other copy. Peers are no help if all are killed: their logs grow alike, so they write their
// states at the same moment.
func (t *Transfer) exportLocal(ctx context.Context, w io.Writer) error {
	out := newRecordWriter(w)
	if err := t.values.Local(ctx, out.write); err != nil {
		return err
	}
	return out.end()
}

// ExportKeys is [Transfer.Export] for the given keys, so the backend need not list its keys. Keys whose bytes this
// replica lacks are skipped.
func (t *Transfer) ExportKeys(ctx context.Context, w io.Writer, texts [][]byte) error {
	return t.export(ctx, w, func(each func(text []byte) bool) error {
		for _, text := range texts {
			if !each(text) {
				break
			}
		}
		return context.Cause(ctx)
	})
}

// export writes the values of the listed keys.
func (t *Transfer) export(ctx context.Context, w io.Writer, list Listing) error {
	out := newRecordWriter(w)
	if err := t.read(ctx, list, out.write); err != nil {
		return err
	}
	return out.end()
}
