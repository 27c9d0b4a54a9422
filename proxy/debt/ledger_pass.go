package debt

import (
	"context"
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/proxy/debt/debtfile"
)

const (
	// compactionSlack is how many records a file may have beyond twice the number of its debts.
	compactionSlack = 1024
	// errorPause is the time from an error of a file to window.retryAt.
	errorPause = 5 * time.Second
)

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

func (l *ledger) takeChanges(a *account) (taken changes, payer *Login) {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken, a.changes = a.changes, changes{}
	for _, d := range taken.queue {
		l.unwritten -= d.size()
	}
	return taken, a.payer
}

func (d Debt) record() debtfile.Record {
	return debtfile.Record{Key: d.Key, Before: d.Before, LastingBefore: d.LastingBefore}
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
		l.losses.add(onlyInFile, "its key fits neither into memory nor into the file: "+err.Error())
	}
}

// unload takes the debts of a login out of the memory, so that they are read again for another one.
func (l *ledger) unload(w *window, as Login) {
	dropped := l.debts.drop(as)
	w.loaded, w.records = 0, 0
	if w.isStale {
		l.losses.add(dropped, "its login is no longer valid")
	}
}

// load reads as many further debts as the memory takes.
func (l *ledger) load(w *window, payer Login) {
	if w.hasAllLoaded() {
		return
	}
	next, damaged, err := w.file.Read(w.loaded, func(r debtfile.Record) bool {
		fits := l.debts.add(payer, Debt{Key: r.Key, Cutoffs: Cutoffs{r.Before, r.LastingBefore}})
		if fits {
			w.records++
		}
		return fits
	})
	w.loaded = next
	l.losses.add(damaged, "its line in "+w.file.Path+" is damaged, as by a power failure")
	if err != nil {
		l.fail(w, err)
	}
}

// compact replaces the file by the debts in memory, if these are all that are left, and if that is worth it.
func (l *ledger) compact(w *window, isExact bool) {
	left := l.debts.countOf(debtorOf(w.file))
	isPaid := left == 0 && w.file.Size() > 0
	hasEnded := isExact && w.records > left
	isDue := w.isStale || isPaid || hasEnded || w.records > 2*left+compactionSlack
	mayTry := isExact || left == 0 || !time.Now().Before(w.retryAt) // after the last debt, no further pass may come
	if !isDue || !mayTry || !w.hasAllLoaded() {
		return
	}
	var records []debtfile.Record
	for _, d := range l.debts.of(debtorOf(w.file)) {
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
	w.retryAt = time.Now().Add(errorPause)
	l.o.Log.Error("cannot keep the keys of failed writes in state-dir; a restart may forget them", zap.String("file", w.file.Path), zap.Error(err))
}
