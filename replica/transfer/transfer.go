package transfer

import (
	"context"
	"sync/atomic"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/replica/writebehind"
)

// Options configure a Transfer.
type Options struct {
	Index  *index.Index
	Room   *room.Account  // of the Index
	Values values.Store   // of the Index
	Budget *budget.Budget // bounds the copies of entries, and has the temporary file
	Read   values.Reader
	// Replaced is called after each install.
	Replaced func()
}

// Transfer writes and reads the state of one replica. Its methods may be called concurrently.
type Transfer struct {
	index    *index.Index
	room     *room.Account
	values   values.Store
	queue    *writebehind.Queue // of values
	budget   *budget.Budget
	read     values.Reader
	replaced func()

	snapshotOpen atomic.Bool          // an IndexSnapshot is open
	save         atomic.Pointer[Save] // the open Save, or nil
	imports      atomic.Int64         // calls of ImportReporting in progress
}

// Init prepares the zero Transfer.
func (t *Transfer) Init(o Options) {
	t.index, t.room, t.budget = o.Index, o.Room, o.Budget
	t.values, t.queue = o.Values, o.Values.Queue()
	t.read, t.replaced = o.Read, o.Replaced
}

// Saving reports whether a Save is open.
func (t *Transfer) Saving() bool { return t.save.Load() != nil }

// BeforeWrites lets an open Save copy the records that writes will replace.
func (t *Transfer) BeforeWrites(ctx context.Context, writes []kvadapter.Write) {
	if sv := t.save.Load(); sv != nil {
		sv.beforeWrites(ctx, writes)
	}
}
