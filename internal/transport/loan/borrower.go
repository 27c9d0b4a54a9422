package loan

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// promptly is the time within which a proxy is to confirm a recall.
	promptly = 20 * time.Millisecond
	// Any further time adds penalty times as much to the proxy's arrears, which shrink as time passes. With more than one sublease can
	// cause, it gets no further one. So it may hang for one sublease, and after that for 0.2 % of the time.
	penalty = 500
	// A user who may only read must not be able to harm writers, but its machine may be busy. So its penalty is multiplied by the
	// milliseconds of the delay, up to mostForReaders.
	mostForReaders = 60
)

// tooLate is the Reason that a proxy gets while its arrears prevent a sublease.
const tooLate = "a proxy with this user and address has confirmed recalls too late"

// Counts has what the ledgers of a controller have done.
type Counts struct {
	// Lent and Recalled count copies. Late counts the recalls that a proxy has not confirmed promptly.
	Lent, Recalled, Late atomic.Uint64
}

// Borrowers has the proxies of a controller. Any goroutine may call its methods.
type Borrowers struct {
	Counts
	clock func() time.Duration

	mu  sync.Mutex // guards all, and the pipes of each
	all map[Identity]*conduct
}

// Identity is what a proxy cannot change by connecting again.
type Identity struct {
	User, Host string
	IsReadOnly bool
}

// NewBorrowers returns an empty set. clock must be that of the ledgers.
func NewBorrowers(clock func() time.Duration) *Borrowers {
	return &Borrowers{clock: clock, all: make(map[Identity]*conduct)}
}

// Serve calls serve with a new Borrower, whose pipe ends when serve returns or ctx ends.
func (all *Borrowers) Serve(ctx context.Context, who Identity, serve func(*Borrower)) {
	b := &Borrower{Pipe: newPipe(ctx, maxFields), conduct: all.join(who)}
	defer all.leave(b)
	defer b.End(context.Canceled)
	serve(b)
}

func (all *Borrowers) join(who Identity) *conduct {
	all.mu.Lock()
	defer all.mu.Unlock()
	now := all.clock()
	maps.DeleteFunc(all.all, func(_ Identity, c *conduct) bool { return c.pipes == 0 && c.isClean(now) })
	if all.all[who] == nil {
		all.all[who] = &conduct{of: all, isReadOnly: who.IsReadOnly}
	}
	all.all[who].pipes++
	return all.all[who]
}

func (all *Borrowers) leave(b *Borrower) {
	all.mu.Lock()
	defer all.mu.Unlock()
	b.conduct.pipes--
}

// Borrower is the controller's end of a proxy's pipe.
type Borrower struct {
	*Pipe
	conduct *conduct
	awaited []*notice // oldest first; conduct.mu guards it
}

// notice is a Drop or a DropAll that a recall waits for.
type notice struct {
	recall *recall
	ends   time.Duration // when it was confirmed, or else when the sublease ends
}

// conduct is how long the pipes of one Identity have delayed writes.
type conduct struct {
	of         *Borrowers
	isReadOnly bool
	pipes      int

	mu      sync.Mutex // guards the rest
	notices []*notice  // that have not been charged; oldest first
	// chargedUntil is the time up to which delays have been charged. So one pause costs the same for any number of recalls.
	chargedUntil time.Duration
	clearedAt    time.Duration // when the arrears will have shrunk to nothing
	longest      time.Duration // of its subleases, with the margin
}

// await sends a Drop or a DropAll for which r waits, at most until the end of the proxy's sublease.
func (b *Borrower) await(m *Message, r *recall, until time.Duration) {
	c := b.conduct
	c.mu.Lock() // the ledgers of other shards must use the same order in the pipe and in awaited
	defer c.mu.Unlock()
	c.chargeLocked(r.began)
	n := &notice{r, until}
	b.awaited, c.notices = append(b.awaited, n), append(c.notices, n)
	m.Awaited = true
	b.Queue(m)
	b.Flush()
}

// Confirmed handles a Confirm.
func (b *Borrower) Confirmed(count uint32) {
	c := b.conduct
	c.mu.Lock()
	defer c.mu.Unlock()
	now, confirmed := c.of.clock(), b.awaited[:min(uint64(count), uint64(len(b.awaited)))]
	for _, n := range confirmed {
		n.ends = min(n.ends, now)
		n.recall.confirm()
	}
	b.awaited = slices.Delete(b.awaited, 0, len(confirmed))
}

// standing reports whether the proxy is late with a recall now, and whether its arrears are too large for a sublease.
func (b *Borrower) standing(now time.Duration) (hangs, isInArrears bool) {
	c := b.conduct
	c.mu.Lock()
	defer c.mu.Unlock()
	c.chargeLocked(now)
	hangs = len(b.awaited) > 0 && now-b.awaited[0].recall.began > promptly
	return hangs, c.clearedAt-now > penalty*c.longest
}

// factor returns the multiple of a delay that is added to the arrears.
func (c *conduct) factor(delay time.Duration) time.Duration {
	if c.isReadOnly {
		return penalty * min(max(delay/time.Millisecond, 1), mostForReaders)
	}
	return penalty
}

// chargeLocked adds the notices that have ended to the arrears.
func (c *conduct) chargeLocked(now time.Duration) {
	for ; len(c.notices) > 0 && c.notices[0].ends <= now; c.notices = c.notices[1:] {
		n := c.notices[0]
		due := n.recall.began + promptly
		if n.ends > due {
			c.of.Late.Add(1)
			late := max(n.ends-max(due, c.chargedUntil), 0)
			c.clearedAt = max(c.clearedAt, n.ends) + c.factor(n.ends-due)*late
			c.chargedUntil = max(c.chargedUntil, n.ends)
		}
		c.notices[0] = nil
	}
}

// isClean reports whether nothing is lost if c is forgotten. A ledger may await a proxy for a while after its pipe has ended.
func (c *conduct) isClean(now time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.chargeLocked(now)
	return len(c.notices) == 0 && now > c.clearedAt
}

// noteSublease records a sublease with its margin. c is not forgotten before that has ended.
func (c *conduct) noteSublease(now, length time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clearedAt, c.longest = max(c.clearedAt, now+length), max(c.longest, length)
}
