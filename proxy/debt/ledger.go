package debt

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/proxy/debt/debtfile"
)

// With a state directory, the debts of a port are in files, and its memory has as many of them as fit. One goroutine does all I/O, in
// passes (ledger_pass.go), so that a disk that hangs holds up no client for long.

const (
	// maxUnwritten limits the debts that wait for the disk, in bytes of memory.
	maxUnwritten = 8 << 20
	// syncWait is how long clients wait for a pass that writes their debts.
	syncWait = 100 * time.Millisecond
	// readWait is how long clients wait for a pass that reads the debts of an earlier process.
	readWait = 2 * time.Second
)

// ledger keeps the debts of a port in files.
type ledger struct {
	o      *Options
	debts  *debts
	losses *losses
	wanted chan struct{} // wakes run

	mu          sync.Mutex // guards the rest
	accounts    map[string]*account
	unwritten   int64 // in bytes of memory
	next        *Pass // nil unless a pass was asked for
	hasNewDebts bool  // one was added since the last call of settle
}

// account is the file of one user, whose name is empty for the clients without a login of their own.
type account struct {
	// ledger.mu guards these.
	payer   *Login // pays the debts that are read from the file. It is nil until the user has logged in, as no file has a password.
	opening *Pass  // reads the file after that login
	changes changes

	window window // only passes use it
}

// window relates a file to the debts of its user that are in memory.
type window struct {
	file    *debtfile.File
	loaded  int64     // the debts before this offset have ended, or are in memory
	records int       // how many there are before that offset
	isStale bool      // the file may lack debts that are in memory
	retryAt time.Time // after an error, the file is not replaced, and no error is logged, before then
}

func (w *window) hasAllLoaded() bool { return w.loaded == w.file.Size() }

// changes are what has happened to an account since the last pass began.
type changes struct {
	queue      []queued
	hasDropped bool    // a debt has not fitted into the queue
	rejected   []Login // these are no longer valid
}

// queued is a debt that waits to be appended.
type queued struct {
	Debt
	isInMemory bool
}

// Pass brings the files and the memory up to date with all that has happened before it was asked for.
type Pass struct {
	askedAt time.Time
	done    chan struct{}
	// isExact is set if the process may end after it. It then leaves no debt in the files that has ended, unless some are not in memory.
	isExact bool
	// lacksDebts is set if the files may lack debts that are in memory. It is valid once the pass is done.
	lacksDebts bool
}

// hasStoredAll reports whether p is done, and has left all debts in the files. p may be nil.
func (p *Pass) hasStoredAll() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.done:
		return !p.lacksDebts
	default:
		return false
	}
}

// Await returns when p has synced its debts, or 0.1 s after it was asked for. p may be nil.
func (p *Pass) Await() { p.await(syncWait) }

// await returns when p is done, or is older than limit. So while the disk hangs, only the first clients wait. p may be nil.
func (p *Pass) await(limit time.Duration) {
	if p == nil {
		return
	}
	select {
	case <-p.done:
	case <-time.After(limit - time.Since(p.askedAt)):
	}
}

// newLedger returns the ledger of a port, or nil if it has no directory. noteLogin, add, update and settle then do nothing.
func newLedger(o *Options, inMemory *debts, lost *losses) *ledger {
	if o.Dir == nil {
		return nil
	}
	l := &ledger{o: o, debts: inMemory, losses: lost, wanted: make(chan struct{}, 1), accounts: make(map[string]*account)}
	l.adoptUnnamedFile()
	for _, f := range o.Dir.Found {
		switch {
		case f.Listen != o.Listen:
		case f.User == l.ownFile():
			l.accounts[""] = &account{window: window{file: f}}
		case debtorOf(f) == "":
			o.Log.Warn("the old values of failed writes stay until the proxy has its former login again", zap.String("file", f.Path))
		default:
			l.accounts[f.User] = &account{window: window{file: f}}
			o.Log.Info("the old values of failed writes are removed at the next login of their user", zap.String("user", f.User))
		}
	}
	return l
}

// adoptUnnamedFile gives the application of the proxy the debts from before it moved from its port to a login.
func (l *ledger) adoptUnnamedFile() {
	find := func(owner debtfile.Owner) int {
		return slices.IndexFunc(l.o.Dir.Found, func(f *debtfile.File) bool { return f.Owner == owner })
	}
	own := debtfile.Owner{Listen: l.o.Listen, User: l.ownFile()}
	unnamed := find(debtfile.Owner{Listen: own.Listen})
	if unnamed < 0 || find(own) >= 0 {
		return
	}
	if err := l.o.Dir.Found[unnamed].Transfer(own); err != nil {
		l.o.Log.Warn("cannot rename the file of failed writes", zap.Error(err))
	}
}

// ownMark precedes the application of the proxy itself, in place of the user of a file. No user's name has a colon.
const ownMark = ":"

// ownFile returns the user of the file for the clients without a login of their own. It names the application of the proxy, if any,
// so that a proxy of another application does not remove its own keys for these debts.
func (l *ledger) ownFile() (user string) {
	if application := namespace.OfUser(l.o.OwnUser); application != "" {
		return ownMark + application.Name()
	}
	return ""
}

// debtorOf returns the user whose debts a file has, which is empty for the clients without a login of their own.
func debtorOf(f *debtfile.File) (user string) {
	if strings.HasPrefix(f.User, ownMark) {
		return ""
	}
	return f.User
}

// noteLogin is called for a valid login. It returns the pass that reads the debts of its user from an earlier process, or nil.
func (l *ledger) noteLogin(as Login) *Pass {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.accounts[as.User]
	if a == nil {
		return nil
	}
	if a.payer == nil {
		a.opening = l.askLocked()
	}
	a.payer = new(as)
	return a.opening
}

// add returns the pass that writes a debt, or nil if none will.
func (l *ledger) add(as Login, d queued) *Pass {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.accountLocked(as.User)
	a.payer = new(as)
	l.hasNewDebts = true
	if l.unwritten+d.size() > maxUnwritten {
		a.changes.hasDropped = true
		return nil
	}
	l.unwritten += d.size()
	a.changes.queue = append(a.changes.queue, d)
	return l.askLocked()
}

func (l *ledger) accountLocked(user string) *account {
	if l.accounts[user] == nil {
		l.accounts[user] = &account{window: window{file: l.o.Dir.New(debtfile.Owner{Listen: l.o.Listen, User: cmp.Or(user, l.ownFile())})}}
	}
	return l.accounts[user]
}

// reject is called when a login with debts is no longer valid. The pass that it returns leaves these to the next login of the user.
func (l *ledger) reject(as Login) *Pass {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.accountLocked(as.User)
	if !slices.Contains(a.changes.rejected, as) {
		a.changes.rejected = append(a.changes.rejected, as)
	}
	if a.payer != nil && *a.payer == as {
		a.payer = nil
	}
	return l.askLocked()
}

// update asks for a pass, as debts may have ended.
func (l *ledger) update() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.askLocked()
}

// settle returns a pass after which the process may end.
func (l *ledger) settle() *Pass {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasNewDebts = false
	l.askLocked().isExact = true
	return l.next
}

// askLocked returns a pass that has not begun yet.
func (l *ledger) askLocked() *Pass {
	if l.next == nil {
		l.next = &Pass{askedAt: time.Now(), done: make(chan struct{})}
		l.wanted <- struct{}{}
	}
	return l.next
}

// isSettled reports whether no debt was added since the last call of settle.
func (l *ledger) isSettled() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.hasNewDebts
}
