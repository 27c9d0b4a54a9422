package kvadapter

import (
	"context"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Write is one operation that changes a backend. [base.Write] has the fields.
type Write = base.Write

// Kind is the operation of a [Write].
type Kind = base.Kind

// The kinds of writes. [base.Kind] describes them.
const (
	Put    = base.Put
	Move   = base.Move
	Renew  = base.Renew
	Delete = base.Delete
)

// WriteOne executes w on b: as a batch of one if b is an [Expirer], and otherwise by Put or Delete.
func WriteOne(ctx context.Context, b Backend, w Write) error {
	if servers, ok := b.(Expirer); ok {
		var err [1]error
		servers.WriteMulti(ctx, []Write{w}, err[:])
		return err[0]
	}
	if w.Kind.Deletes() {
		return b.Delete(ctx, w.Key)
	}
	return b.Put(ctx, w.Key, w.Record)
}
