package proxy

import (
	"context"
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/proxy/debtfile"
)

// compactionSlack is how many records a file may have beyond twice the number of its debts.
const compactionSlack = 1024

// window relates a file to the debts of its user that are in memory.
type window struct {
	file    *debtfile.File
	loaded  int64     // the debts before this offset have ended, or are in memory
	records int       // how many there are before that offset
	isStale bool      // the file may lack debts that are in memory
	retryAt time.Time // after an error, the file is not replaced, and no error is logged, before then
}

func (w *window) hasAllLoaded() bool { return w.loaded == w.file.Size() }

// run makes the passes that are asked for. When ctx ends, it makes a last one.
func (l *ledger) run(ctx context.Context) {
	for {
		select {
		case <-l.wanted:
			l.makePass()
		case <-ctx.Done():
			l.settle()
			<-l.wanted
			l.makePass()
			return
		}
	}
}

func (l *ledger) makePass() {
	l.mu.Lock()
	p, accounts := l.next, maps.Clone(l.accounts)
	l.next = nil
	l.mu.Unlock()
	defer close(p.done)
	for _, a := range accounts {
		changes, payer := l.takeChanges(a)
		w := &a.window
		w.isStale = w.isStale || changes.hasDropped
		l.write(w, changes.queue)
		for _, as := range changes.rejected {
			l.unload(w, as)
		}
		if payer != nil {
			l.load(w, *payer)
			l.compact(w, p.isExact)
		}
		p.lacksDebts = p.lacksDebts || w.isStale
	}
}

func (l *ledger) takeChanges(a *account) (taken changes, payer *login) {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken, a.changes = a.changes, changes{}
	for _, d := range taken.queue {
		l.unwritten -= d.size()
	}
	return taken, a.payer
}

func (d debt) record() debtfile.Record {
	return debtfile.Record{Key: d.key, Before: d.before, LastingBefore: d.lastingBefore}
}

// write appends new debts to the file.
func (l *ledger) write(w *window, queue []queued) {
	if len(queue) == 0 {
		return
	}
	var records []debtfile.Record
	onlyInFile := 0
	for _, d := range queue {
		records = append(records, d.record())
		if !d.isInMemory {
			onlyInFile++
		}
	}
	staysLoaded := w.hasAllLoaded() && onlyInFile == 0
	err := w.file.Append(records)
	if staysLoaded {
		w.loaded, w.records = w.file.Size(), w.records+len(records)
	}
	if err != nil {
		w.isStale = true
		l.fail(w, err)
		l.port.lose(onlyInFile, "its key fits neither into memory nor into the file: "+err.Error())
	}
}

// unload takes the debts of a login out of the memory, so that they are read again for another one.
func (l *ledger) unload(w *window, as login) {
	dropped := l.port.debts.drop(as)
	w.loaded, w.records = 0, 0
	if w.isStale {
		l.port.lose(dropped, "its login is no longer valid")
	}
}

// load reads as many further debts as the memory takes.
func (l *ledger) load(w *window, payer login) {
	if w.hasAllLoaded() {
		return
	}
	next, damaged, err := w.file.Read(w.loaded, func(r debtfile.Record) bool {
		fits := l.port.debts.add(payer, debt{key: r.Key, cutoffs: cutoffs{r.Before, r.LastingBefore}})
		if fits {
			w.records++
		}
		return fits
	})
	w.loaded = next
	l.port.lose(damaged, "its line in "+w.file.Path+" is damaged, as by a power failure")
	if err != nil {
		l.fail(w, err)
	}
}

// compact replaces the file by the debts in memory, if these are all that are left, and if that is worth it.
func (l *ledger) compact(w *window, isExact bool) {
	left := l.port.debts.countOf(debtorOf(w.file))
	isPaid := left == 0 && w.file.Size() > 0
	hasEnded := isExact && w.records > left
	isDue := w.isStale || isPaid || hasEnded || w.records > 2*left+compactionSlack
	mayTry := isExact || left == 0 || !time.Now().Before(w.retryAt) // after the last debt, no further pass may come
	if !isDue || !mayTry || !w.hasAllLoaded() {
		return
	}
	var records []debtfile.Record
	for _, d := range l.port.debts.of(debtorOf(w.file)) {
		records = append(records, d.record())
	}
	err := w.file.Replace(records)
	w.loaded = w.file.Size()
	if err != nil {
		l.fail(w, err)
		return
	}
	w.records, w.isStale = len(records), false
}

// fail reports an error of a file.
func (l *ledger) fail(w *window, err error) {
	if time.Now().Before(w.retryAt) {
		return
	}
	w.retryAt = time.Now().Add(calm)
	l.port.log.Error("cannot keep the keys of failed writes in state-dir; a restart may forget them", zap.String("file", w.file.Path), zap.Error(err))
}
