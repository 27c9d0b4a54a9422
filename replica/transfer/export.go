package transfer

import (
	"context"
	"io"

	"github.com/attunekv/attune/replica/values"
)

// Export writes, for [Transfer.Import], the value of every item whose bytes this replica has. It goes key by key
// while the replica is in use, so an item that is written or evicted meanwhile may be missing. Expired items are
// included, as no single replica decides when expiry takes effect. The items of flushed prefixes are included too,
// as a purge needs their keys; Export therefore reads by hash. Memory does not grow with the number of items; no
// lock is held while w writes. Errors: [values.ErrNoScan], the backend's, w's.
func (t *Transfer) Export(ctx context.Context, w io.Writer) error {
	job := t.values.BeginGuardedJob()
	return writeRecords(w, func(fn values.ValueFunc) error { return t.values.All(ctx, job, t.read, fn) })
}

// WriteState writes the state for a restart, for [Transfer.ReadState]: the index as of the IndexSnapshot, followed by the
// list of the values that a disk lacks, and by the values that would end with this process, as Export writes them. It
// returns the errors of WriteTo and Export.
func (c *IndexSnapshot) WriteState(ctx context.Context, w io.Writer) error {
	if _, err := c.WriteTo(w); err != nil {
		return err
	}
	return writeRecords(w, func(fn values.ValueFunc) error {
		if err := c.t.writeMissing(fn); err != nil {
			return err
		}
		return c.t.values.Unsaved(ctx, fn)
	})
}

// ExportKeys is [Transfer.Export] for the given keys, so the backend need not list its keys. Keys whose bytes this
// replica lacks are skipped. A read that fails is not repeated, as the peer can ask for these keys again.
func (t *Transfer) ExportKeys(ctx context.Context, w io.Writer, texts [][]byte) error {
	list := func(each func(text []byte) bool) error {
		for _, text := range texts {
			if !each(text) {
				break
			}
		}
		return context.Cause(ctx)
	}
	return writeRecords(w, func(fn values.ValueFunc) error { return t.read(ctx, values.NoRetries(), list, fn) })
}

// writeRecords writes the values that list passes to its argument.
func writeRecords(w io.Writer, list func(values.ValueFunc) error) error {
	out := newRecordWriter(w)
	if err := list(out.write); err != nil {
		return err
	}
	return out.end()
}
