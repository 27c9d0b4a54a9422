package budget

import "sync"

// Shards divide an account by one rule. A third of it is divided equally among the shards that are open, and each may
// always fill its share. Beyond that, a shard may borrow whatever the others leave free. When they need their shares,
// the borrower exceeds its part, and has to shrink.

// AddShard counts a shard among those that divide the budget, until the first call of remove. The shares of all shards
// change at once.
func (b *Budget) AddShard() (remove func()) {
	b.shards.Add(1)
	return sync.OnceFunc(func() { b.shards.Add(-1) })
}

// Shards returns how many shards divide the budget now: at least 1, also if b is nil.
func (b *Budget) Shards() int {
	if b == nil {
		return 1
	}
	return max(int(b.shards.Load()), 1)
}

// ReceiptsOfShard returns how many bytes the receipts of each shard may take. They count against the account Log.
func (b *Budget) ReceiptsOfShard() int { return int(b.Log.Limit()) / 6 / b.Shards() }

// TombstonesOfShard returns each shard's equal part of [Budget.Tombstones], in bytes. None of it is lent, as a shard
// cannot drop tombstones when another needs the memory.
func (b *Budget) TombstonesOfShard() int64 { return b.Tombstones() / int64(b.Shards()) }

// share returns the bytes of limit that each shard may always hold.
func (a *Account) share(limit int64) int64 { return limit / 3 / int64(a.budget.Shards()) }

// most returns how many bytes of limit are for a shard that holds held bytes of the account.
func (a *Account) most(held, limit int64) int64 {
	others := a.Used() - held
	return max(a.share(limit), limit-others)
}

// Room returns how many bytes of its part of limit are left for a shard that holds held bytes of the account. It is
// negative if the shard exceeds its part. limit is that of the account, or another level at which its user acts.
func (a *Account) Room(held, limit int64) int64 { return a.most(held, limit) - held }

// Claim records what one shard holds of an account. A Claim must not be used concurrently.
type Claim struct {
	account *Account
	held    int64
}

// Claim returns a new claim on a.
func (a *Account) Claim() *Claim { return &Claim{account: a} }

// Share returns the bytes that c may hold indefinitely.
func (c *Claim) Share() int64 { return c.account.share(c.account.Limit()) }

// Briefly returns the bytes that c may hold for some seconds, for data that it may not need. Such bytes fill at most
// half of the account.
func (c *Claim) Briefly() int64 {
	limit := c.account.Limit()
	return max(c.Share(), min(c.held+c.account.Free()-limit/2, limit/3))
}

// Most returns the largest number of bytes that c may hold now.
func (c *Claim) Most() int64 { return c.account.most(c.held, c.account.Limit()) }

// Utmost is like Most for data that should be in the temporary file, but cannot be written there. With such data, all
// claims together may hold four times the limit.
func (c *Claim) Utmost() int64 { return c.account.most(c.held, 4*c.account.Limit()) }

// Hold records the bytes that c holds now. The user of c calls Hold(0) when it is done.
func (c *Claim) Hold(bytes int64) {
	if bytes != c.held {
		c.account.Add(bytes - c.held)
		c.held = bytes
	}
}
