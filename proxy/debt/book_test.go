package debt

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/protocol"
)

// server is a controller with one value, under the key k and with the cas 7.
type server struct {
	written  time.Time
	evict    string // yes or no
	rejected Login  // unless it is the zero value
	isDown   bool

	removedBy []Login
}

func (s *server) dial(_ context.Context, as Login) (net.Conn, error) {
	switch {
	case s.isDown:
		return nil, errors.New("connection refused")
	case as != Login{} && as == s.rejected:
		return nil, &client.LoginError{User: as.User}
	}
	near, far := net.Pipe()
	go func() {
		for lines := bufio.NewScanner(far); lines.Scan(); {
			_, _ = io.WriteString(far, s.respond(as, lines.Text())) // if it fails, so does the next read
		}
	}()
	return near, nil
}

func (s *server) respond(as Login, line string) string {
	switch line {
	case "md k " + unmatchedCAS:
		return "EX\r\n"
	case "me k " + protocol.AgeFlag:
		return fmt.Sprintf("ME k cas=7 size=2 age=%d evict=%s\r\n", time.Since(s.written).Milliseconds(), s.evict)
	case "md k C7":
		s.removedBy = append(s.removedBy, as)
		return "HD\r\n"
	}
	return "ERROR\r\n"
}

// optionsFor returns the options of a book that pays at these servers.
func optionsFor(servers ...*server) Options {
	var dials []Dial
	for _, s := range servers {
		dials = append(dials, s.dial)
	}
	return Options{Listen: "127.0.0.1:11211", Memory: 1 << 20, Controllers: slices.Values(dials), Counts: new(Counts), Log: zap.NewNop()}
}

// deleteOf returns the debt of a delete that was sent just now.
func deleteOf(key string) Debt {
	now := time.Now()
	return Debt{Key: key, Cutoffs: Cutoffs{now, now}}
}

// payOnce tries to pay all debts in memory.
func payOnce(t *testing.T, b *Book) { b.Pay(t.Context(), b.debts.some(maxPayment)) }

func expectCounts(t *testing.T, b *Book, pending, removed, needless, lost uint64) {
	t.Helper()
	c := b.o.Counts
	got, want := []uint64{uint64(b.Count()), c.Removed.Load(), c.Needless.Load(), c.Lost.Load()}, []uint64{pending, removed, needless, lost}
	if !slices.Equal(got, want) {
		t.Errorf("the debts that are pending, removed, needless and lost are %v, want %v", got, want)
	}
}

func TestPaymentRemovesOnlyAValueFromBeforeItsCutoff(t *testing.T) {
	for _, c := range []struct {
		written  time.Duration // after the debt
		evict    string
		isDelete bool
		removed  uint64
	}{
		{-time.Second, "yes", false, 1},
		{-time.Second, "no", false, 0},
		{-time.Second, "no", true, 1},
		{time.Second, "yes", true, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, d := NewBook(optionsFor(&server{written: time.Now().Add(c.written), evict: c.evict})), deleteOf("k")
			if !c.isDelete {
				d.LastingBefore = time.Time{}
			}
			b.Owe(Login{}, d)
			time.Sleep(time.Minute)
			payOnce(t, b)
			expectCounts(t, b, 0, c.removed, 1-c.removed, 0)
		})
	}
}

func TestDebtIsPaidAtTheFirstControllerThatWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, shop := time.Now().Add(-time.Second), Login{"shop", "secret"}
		second, third := &server{written: old, evict: "yes"}, &server{written: old, evict: "yes"}
		b := NewBook(optionsFor(&server{isDown: true}, second, third))
		go b.PayAll(t.Context())
		b.Owe(shop, deleteOf("k"))
		synctest.Wait()
		if !slices.Equal(second.removedBy, []Login{shop}) || len(third.removedBy) > 0 {
			t.Errorf("the value was removed by %v, and then by %v", second.removedBy, third.removedBy)
		}
	})
}

func TestOnlyALaterWriteEndsADebt(t *testing.T) {
	b, d := NewBook(optionsFor()), deleteOf("k")
	b.Owe(Login{}, d)
	b.Forgive(Login{}, []byte("k"), d.Before.Add(-time.Millisecond))
	b.Forgive(Login{User: "other"}, []byte("k"), d.Before)
	expectCounts(t, b, 1, 0, 0, 0)
	b.Forgive(Login{}, []byte("k"), d.Before)
	expectCounts(t, b, 0, 0, 1, 0)
}

func TestDebtBeyondTheMemoryIsLostWithoutADirectory(t *testing.T) {
	o := optionsFor()
	o.Memory = deleteOf("k").size()
	b := NewBook(o)
	for i, key := range []string{"k", "k", "j"} {
		if _, ok := b.Owe(Login{}, deleteOf(key)); ok != (key == "k") {
			t.Errorf("debt %d, for %s, is kept: %v", i, key, ok)
		}
	}
	expectCounts(t, b, 1, 0, 0, 1)
}
