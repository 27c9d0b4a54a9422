package debt

import (
	"cmp"
	"context"
	"math"
	"time"

	"go.uber.org/zap"
)

// Book has the debts of one port. Its methods may be called concurrently.
type Book struct {
	o      Options
	debts  *debts
	ledger *ledger // nil without Options.Dir
	losses losses
}

// NewBook returns a book that has no debts in memory. Those of an earlier process are read at [Book.NoteLogin].
func NewBook(o Options) *Book {
	b := &Book{o: o, debts: newDebts(o.Memory), losses: losses{count: &o.Counts.Lost, log: o.Log}}
	b.ledger = newLedger(&b.o, b.debts, &b.losses)
	return b
}

// Keep keeps the files up to date until ctx ends, which must be after the last call of Owe. It then logs the debts that are left.
func (b *Book) Keep(ctx context.Context) {
	if b.ledger != nil {
		b.ledger.run(ctx)
	}
	<-ctx.Done()
	b.logUnpaid()
}

// logUnpaid is called when the process is about to lose the debts in its memory.
func (b *Book) logUnpaid() {
	switch left := b.Count(); {
	case left == 0:
	case b.ledger == nil:
		b.o.Log.Warn("the proxy stops before it has removed the old values of failed writes; with state-dir it would remember them", zap.Int64("keys", left))
	default:
		b.o.Log.Info("the old values of failed writes are removed after the next start", zap.Int64("keys", left))
	}
}

// NoteLogin is called for a valid login, with which the debts of its user can be paid. It waits for up to 2 s until those of an
// earlier process are in memory.
func (b *Book) NoteLogin(as Login) { b.ledger.noteLogin(as).await(readWait) }

// Owe records a debt, and returns false if it is lost instead. written is the pass that stores it on disk, or nil.
func (b *Book) Owe(as Login, d Debt) (written *Pass, ok bool) {
	isInMemory := b.debts.add(as, d)
	written = b.ledger.add(as, queued{d, isInMemory})
	switch {
	case isInMemory || written != nil:
		return written, true
	case b.ledger == nil:
		b.Lose("too many writes have failed; set state-dir, or raise memory-limit")
	default:
		b.Lose("too many writes have failed, and the disk of state-dir is too slow for them")
	}
	return nil, false
}

// Lose counts a debt that will not be paid, and logs why.
func (b *Book) Lose(why string) { b.losses.add(1, why) }

// Forgive ends the debt for a key whose old value a write has done away with, unless the debt is newer than that write.
func (b *Book) Forgive(as Login, key []byte, sent time.Time) {
	if b.debts.end(as, Debt{Key: string(key), Cutoffs: Cutoffs{sent, sent}}) {
		b.o.Counts.Needless.Add(1)
	}
}

// Count returns the number of debts in memory. It takes no lock.
func (b *Book) Count() int64 { return b.debts.count.Load() }

// CountOf returns the number of a user's debts in memory, under any password.
func (b *Book) CountOf(user string) int { return b.debts.countOf(user) }

// ViewOf returns the debts that may concern the keys of a user, which is empty for a client without a login of its own.
func (b *Book) ViewOf(user string) View {
	return View{all: b.debts, user: cmp.Or(user, b.o.OwnUser), own: b.o.OwnUser}
}

// HandOver begins to bring the files into a state in which the process may end. await waits for that, until 2 s after this call
// at most. unstored then returns the debts in memory if the files may lack some of them.
func (b *Book) HandOver() (await func(), unstored func() Due) {
	last := b.ledger.settle()
	await = func() { last.await(readWait) }
	unstored = func() Due {
		if last.hasStoredAll() && b.ledger.isSettled() {
			return nil
		}
		return b.debts.some(math.MaxInt)
	}
	return await, unstored
}
