package debt

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/proxy/debt/debtfile"
)

// openBook returns a book with the files in a directory, which may take limit bytes. It makes no pass before keep is called.
func openBook(t *testing.T, o Options, path string, limit int64) *Book {
	dir, err := debtfile.Open(path, limit)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	o.Dir = dir
	return NewBook(o)
}

// keep runs Keep until the test ends.
func keep(t *testing.T, b *Book) *Book {
	var running sync.WaitGroup
	running.Go(func() { b.Keep(t.Context()) })
	t.Cleanup(running.Wait)
	b.NoteLogin(Login{})
	return b
}

// afterCrash returns a book with the files as they are at this moment.
func afterCrash(t *testing.T, path string) *Book {
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(path)); err != nil {
		t.Fatal(err)
	}
	return keep(t, openBook(t, optionsFor(), copied, 1<<20))
}

// oweDeletes returns when the debts for some keys are on disk.
func oweDeletes(b *Book, as Login, keys ...string) {
	var written *Pass
	for _, key := range keys {
		written, _ = b.Owe(as, deleteOf(key))
	}
	written.Await()
}

func TestKeyThatFailsAgainAndAgainDoesNotFillTheFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, path := optionsFor(), t.TempDir()
		core, failures := observer.New(zap.WarnLevel)
		o.Log = zap.New(core)
		b := keep(t, openBook(t, o, path, 200*compactionSlack))
		for range 10 * compactionSlack / 200 {
			oweDeletes(b, Login{}, slices.Repeat([]string{"k"}, 200)...)
		}
		oweDeletes(b, Login{}, "last")
		if failures.Len() > 0 {
			t.Errorf("the log has %v", failures.All())
		}
		expectCounts(t, afterCrash(t, path), 2, 0, 0, 0)
	})
}

func TestFileIsWrittenOnceTheDiskWorksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, away := t.TempDir(), filepath.Join(t.TempDir(), "away")
		b := keep(t, openBook(t, optionsFor(), path, 1<<20))
		go b.PayAll(t.Context())
		if err := os.Rename(path, away); err != nil {
			t.Fatal(err)
		}
		oweDeletes(b, Login{}, "k")
		if err := os.Rename(away, path); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * errorPause)
		synctest.Wait()
		expectCounts(t, afterCrash(t, path), 1, 0, 0, 0)
	})
}

func TestDebtOfARejectedLoginWaitsForTheNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := Login{"shop", "old"}, Login{"shop", "new"}
		s := &server{written: time.Now().Add(-time.Second), evict: "yes", rejected: old}
		b := keep(t, openBook(t, optionsFor(s), t.TempDir(), 1<<20))
		oweDeletes(b, old, "k")
		payOnce(t, b)
		expectCounts(t, b, 0, 0, 0, 0)
		b.NoteLogin(next)
		payOnce(t, b)
		if !slices.Equal(s.removedBy, []Login{next}) {
			t.Errorf("the value was removed by %v", s.removedBy)
		}
	})
}

func TestDiskThatHangsDelaysOnlyTheFirstClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := openBook(t, optionsFor(), t.TempDir(), 1<<20)
		began, taken := time.Now(), 0
		for {
			written, _ := b.Owe(Login{}, Debt{Key: fmt.Sprint("key", taken)})
			if written == nil {
				break
			}
			written.Await()
			taken++
		}
		if took := time.Since(began); took != syncWait || taken > maxUnwritten/debtBytes {
			t.Errorf("%d debts have waited for %v", taken, took)
		}
	})
}

func TestHandOverHasADebtThatFollowsItsLastPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := keep(t, openBook(t, optionsFor(), t.TempDir(), 1<<20))
		oweDeletes(b, Login{}, "early")
		await, unstored := b.HandOver()
		await()
		b.ledger.update() // as after a payment
		if due := unstored(); len(due) > 0 {
			t.Errorf("the files lack %v", due)
		}
		b.Owe(Login{}, deleteOf("late"))
		if len(unstored()) == 0 {
			t.Error("a debt that may be in no file is not handed over")
		}
	})
}
