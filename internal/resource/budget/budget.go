// Package budget divides the memory that a controller uses besides its items and caches. A [Budget] has an
// [Account] for each purpose, and their limits follow memory-limit, also after a reload. The package only
// counts: the user of an account decides whether to wait, to drop or to refuse when it is full. A [Limiter] does the same
// for the rate of background work.
package budget

import (
	"cmp"
	"sync/atomic"

	"github.com/attunekv/attune/internal/resource/spill"
)

// Budget has the accounts of one controller. Their limits and [Budget.Tombstones] together fit the margin of the sizing
// formula: see docs/design/memory.md.
type Budget struct {
	// Commands counts the buffers of connections that wait for an engine.
	Commands Account
	// Uploads counts large values, from their first byte until they are written.
	Uploads Account
	// Replies counts long batches, their results, replies that clients have not read, input that waits in trunks, and Loans.
	Replies Account
	// Log counts the Raft logs, their receipts, and the gossip rings in memory. Each of its users has a [Claim].
	Log Account
	// Peers counts the frames that wait to be sent. The connections to peers divide it by [Account.Admits].
	Peers Account
	// Inbox counts the frames of peers that the Raft groups have received and not processed.
	Inbox Account
	// Calls counts the requests of peers that are being executed. The kinds of calls divide it by [Account.Admits].
	Calls Account
	// Backend counts the write-behind queues.
	Backend Account
	// Index counts the entries that have changed while an index is sent to a peer, or written to disk.
	Index Account
	// Top counts the samples and sketches of attune top.
	Top Account
	// Windows counts the part of Log that the gossip engine expects to need for unacknowledged writes. While Windows is
	// below its limit, a shard may have more such writes than its share of Log allows. Log counts the same memory, so
	// Each omits Windows.
	Windows Account
	// Loans counts the part of Replies that the ledgers of loans to proxies take, so Each omits it, too.
	Loans Account
	// Allowances counts the input that proxies have been allowed to send on their trunks, until it is read. Replies counts the
	// part that has arrived, so Each omits it, too. It is separate so that unread replies slow no write.
	Allowances Account

	// Spill takes the data of transfers and listings that does not fit in memory.
	Spill spill.File
	// Flushed paces the deletion of the records of flushed items from cache servers.
	Flushed Limiter

	unit   atomic.Int64
	shards atomic.Int32 // see AddShard
}

// flushedRate is in records per second. It takes about a tenth of a core of the controller, and less of the servers.
const flushedRate = 20_000

// New returns the budget for a memory limit in bytes. A limit of 0, which means none, counts as 1 GiB.
func New(memoryLimit int64) *Budget {
	b := new(Budget)
	b.Each(func(_ string, a *Account) { a.budget = b })
	b.Windows.budget = b
	b.Flushed.SetRate(flushedRate)
	b.Resize(memoryLimit)
	return b
}

// OrDefault returns b or, if that is nil, a new budget for no limit.
func OrDefault(b *Budget) *Budget {
	if b == nil {
		return New(0)
	}
	return b
}

// These sizes, in bytes, do not depend on the memory limit.
const (
	basePeers    = 7 << 20 // for frames besides the windows of two peers
	baseTop      = 6 << 20 // the sketches have a fixed size
	leastBackend = 8 << 20 // more than a batch
)

// Resize applies another memory limit. Accounts that exceed their new limits are full until they have shrunk.
func (b *Budget) Resize(memoryLimit int64) {
	// A process may use 15 % more than its memory limit. That is 3.2 times the growth of the unit, so the limits may
	// add up to 3.2 units and a constant.
	const base, most = 16 << 20, 256 << 20
	limit := cmp.Or(memoryLimit, 1<<30)
	unit := min(base+limit/64*3, most)
	// Below 256 MiB the executable and the runtime take most of the margin. That leaves less for the accounts that
	// a load of writes fills together.
	writes := min(base/2+limit/64*5, unit)
	b.unit.Store(unit)
	b.Commands.SetLimit(unit / 8) // commands in progress take several times as much again, in frames and sub-batches
	b.Uploads.SetLimit(writes / 4)
	b.Replies.SetLimit(unit / 4)
	b.Loans.SetLimit(b.Replies.Limit() / 2)
	b.Allowances.SetLimit(b.Replies.Limit())
	b.Log.SetLimit(writes / 4 * 3)
	b.Windows.SetLimit(b.Log.Limit() / 4)
	b.Peers.SetLimit(basePeers + writes/2)
	b.Inbox.SetLimit(unit / 8)
	b.Calls.SetLimit(unit / 8 * 3)
	b.Backend.SetLimit(max(unit/8*3, leastBackend))
	b.Index.SetLimit(unit / 16)
	b.Top.SetLimit(baseTop + unit/8)
	b.Spill.SetLimit(4 * min(max(limit, 256<<20), 1<<40))
}

// PeerWindow returns how many bytes of writes may be on their way to one peer.
func (b *Budget) PeerWindow() int64 { return (b.Peers.Limit() - basePeers) / 2 }

// Copies returns how many bytes a snapshot or a move may keep of the items that change while it runs.
func (b *Budget) Copies() int64 { return b.unit.Load() }

// Tombstones returns how many bytes the tombstones of all shards may take besides the memory limit.
func (b *Budget) Tombstones() int64 { return b.unit.Load() / 4 }

// TakeForLoans counts bytes in Loans if they fit, and reports whether they did.
func (b *Budget) TakeForLoans(bytes int64) bool {
	fits := b.Loans.Take(bytes)
	if fits {
		b.Replies.Add(bytes)
	}
	return fits
}

// ReleaseLoans undoes TakeForLoans.
func (b *Budget) ReleaseLoans(bytes int64) {
	b.Loans.Add(-bytes)
	b.Replies.Add(-bytes)
}

// Each calls fn with each account and its name.
func (b *Budget) Each(fn func(name string, a *Account)) {
	fn("commands", &b.Commands)
	fn("uploads", &b.Uploads)
	fn("replies", &b.Replies)
	fn("log", &b.Log)
	fn("peers", &b.Peers)
	fn("inbox", &b.Inbox)
	fn("calls", &b.Calls)
	fn("backend", &b.Backend)
	fn("index", &b.Index)
	fn("top", &b.Top)
}

// Account counts bytes against a limit. Its methods may be called concurrently.
type Account struct {
	used, limit atomic.Int64
	budget      *Budget  // has the number of shards; nil for an account on its own
	_           [40]byte // the next account is on another cache line
}

// Limit returns the limit in bytes.
func (a *Account) Limit() int64 { return a.limit.Load() }

// SetLimit sets the limit in bytes.
func (a *Account) SetLimit(bytes int64) { a.limit.Store(bytes) }

// Used returns the bytes that are counted.
func (a *Account) Used() int64 { return a.used.Load() }

// Free returns the bytes that are left. The result is negative if the limit is exceeded.
func (a *Account) Free() int64 { return a.Limit() - a.Used() }

// alwaysAdmitted is the number of bytes below which a holder may add one more piece of any size.
const alwaysAdmitted = 128 << 10

// Admits reports whether one of an unknown number of holders, which has held bytes of the account, may add more.
// It may have two thirds of what the others leave, so one that is stuck leaves room for them. A holder with
// almost nothing is always admitted, or one very large value would stop all others, and could itself never be sent.
func (a *Account) Admits(held, more int64) bool {
	return held < alwaysAdmitted || held+more <= (held+a.Free())/3*2
}

// Add counts bytes regardless of the limit. A negative number releases bytes.
func (a *Account) Add(bytes int64) { a.used.Add(bytes) }

// Take counts bytes if they fit, and reports whether they did. Any number fits an empty account, or the largest
// values could never be written.
func (a *Account) Take(bytes int64) bool {
	for {
		used := a.Used()
		if used > 0 && used+bytes > a.Limit() {
			return false
		}
		if a.used.CompareAndSwap(used, used+bytes) {
			return true
		}
	}
}
