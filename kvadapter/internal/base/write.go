package base

import (
	"time"

	"github.com/attunekv/attune"
)

// Kind is the operation of a [Write].
type Kind uint8

const (
	// Put stores the record.
	Put Kind = iota
	// Move is the Put of a record that was found only at a former server of its key. That server keeps the record until
	// the current one has it.
	Move
	// Renew sets the Keep of the existing record, and counts as a use of it. Without a record it fails with ErrNotFound.
	// Only an Expirer supports it.
	Renew
	// Delete removes the record.
	Delete
	// Vacate is a Delete after which memcached returns the pages that have become free to its pool.
	Vacate
)

// Stores reports whether a write of this kind sends a record.
func (k Kind) Stores() bool { return k == Put || k == Move }

// Deletes reports whether a write of this kind removes a record.
func (k Kind) Deletes() bool { return k == Delete || k == Vacate }

// Write is one operation that changes a backend.
type Write struct {
	Kind   Kind
	Key    attune.Key
	Record Record // unless the Kind stores, only the generation of its stamp matters, for UpTo
	// Keep is how long the record is needed from now on; 0 means for ever. Only an Expirer supports it.
	Keep time.Duration
	// UpTo, unless it is 0, is the newest version that the write may replace, delete or renew. If the key has a newer
	// record of the generation of Record.Stamp, the write succeeds without an effect, as if it had been executed before
	// that record was stored. Only a Managed backend supports it, and needs more time for such a write.
	UpTo attune.Version
}

// IsNoop reports whether w is a deletion by hash alone, which a server cannot execute: it finds records by text.
func (w *Write) IsNoop() bool { return w.Kind.Deletes() && w.Key.Text == nil }

// Spares reports whether w must leave a record with that stamp as it is.
func (w *Write) Spares(found Stamp) bool {
	return w.UpTo != 0 && found.Gen == w.Record.Stamp.Gen && found.Version > w.UpTo
}

// AnyUpTo reports whether one of writes has UpTo.
func AnyUpTo(writes []Write) bool {
	for i := range writes {
		if writes[i].UpTo != 0 {
			return true
		}
	}
	return false
}
