package loan

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"reflect"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
)

const lease = 100 * time.Millisecond

// desk is a Ledger with a clock that moves only when a test says so.
type desk struct {
	*Ledger
	t         *testing.T
	now       time.Duration
	budget    *budget.Budget
	borrowers *Borrowers
	woken     int
}

func newDesk(t *testing.T) *desk {
	d := &desk{t: t, now: time.Second, budget: budget.New(0)}
	clock := func() time.Duration { return d.now }
	d.Ledger, d.borrowers = NewLedger(clock, func() { d.woken++ }, d.budget), NewBorrowers(clock)
	return d
}

// connect returns a proxy of a user, and the function that ends its pipe.
func (d *desk) connect(user string) (b *Borrower, hangUp func()) {
	b = &Borrower{Pipe: newPipe(d.t.Context(), maxFields), conduct: d.borrowers.join(Identity{User: user})}
	return b, func() {
		b.End(io.EOF)
		d.borrowers.leave(b)
	}
}

// sent takes the messages that are queued for b.
func (d *desk) sent(b *Borrower) (all []*Message) {
	in := bufio.NewReader(bytes.NewReader(b.queued))
	b.queued = nil
	for {
		m, err := readMessage(in, maxFields+MaxValue)
		if err != nil {
			return all
		}
		all = append(all, m)
	}
}

func hashOf(key uint64) attune.KeyHash { return attune.KeyHash{key} }

func offerOf(key uint64) Offer {
	return Offer{Hash: hashOf(key), Item: Item{Exists: true}, Left: Longest, IsCurrent: func() bool { return true }}
}

// lends reports whether b gets a copy.
func (d *desk) lends(b *Borrower, o Offer) bool {
	d.Lend(b, &Message{ID: o.Hash[0]}, o)
	all := d.sent(b)
	return len(all) > 0 && all[len(all)-1].Kind == Copy
}

// sublets reports whether b gets a sublease.
func (d *desk) sublets(b *Borrower) bool {
	d.Renew(b, new(Message), lease)
	all := d.sent(b)
	return all[len(all)-1].Lasts > 0
}

// holder returns a proxy that may use copies of keys.
func (d *desk) holder(user string, keys ...uint64) *Borrower {
	b, _ := d.connect(user)
	for _, key := range keys {
		d.expect("a resting item is lent", d.lends(b, offerOf(key)))
	}
	d.expect("its holder gets a sublease", d.sublets(b))
	return b
}

func (d *desk) expect(what string, holds bool) {
	d.t.Helper()
	if !holds {
		d.t.Errorf("at %v it is not true that %s", d.now, what)
	}
}

func TestRecallWaitsForEachHolder(t *testing.T) {
	d := newDesk(t)
	a, b := d.holder("a", 1), d.holder("b", 1, 2)
	d.expect("other keys do not wait", d.Recall(hashOf(3)))
	d.expect("the write waits", !d.Recall(hashOf(1)))
	d.expect("the holder is told", reflect.DeepEqual(d.sent(a), []*Message{{Kind: Drop, ID: 1, Awaited: true, Key: []byte{}, Item: Item{Value: []byte{}}}}))
	a.Confirmed(1)
	d.expect("it waits for the second holder", !d.Recall(hashOf(1)) && d.woken == 0)
	d.expect("the key is not lent meanwhile", !d.lends(a, offerOf(1)))
	b.Confirmed(1000)
	d.expect("it goes on", d.woken == 1 && d.Recall(hashOf(1)))
}

func TestRecallEndsWithTheSublease(t *testing.T) {
	for _, hangsUp := range []bool{false, true} {
		d := newDesk(t)
		b := d.holder("a", 1, 2)
		if hangsUp { // the proxy may not have noticed that
			b.End(io.EOF)
		}
		d.Recall(hashOf(1))
		d.now += WithMargin(lease)
		d.expect("the write waits for the margin", !d.Recall(hashOf(1)))
		d.now++
		d.expect("it goes on then", d.Recall(hashOf(1)))
		d.expect("the next write does not wait again", (hangsUp || !d.sublets(b)) && d.Recall(hashOf(2)))
	}
}

func TestWriteWaitsForARecallOfAllKeysOnlyIfItsKeyIsLent(t *testing.T) {
	d := newDesk(t)
	b := d.holder("a", 1)
	d.expect("the flush waits", !d.RecallAll())
	d.Tidy()
	d.expect("so does the write of a lent key, but no other", !d.Recall(hashOf(1)) && d.Recall(hashOf(2)))
	b.Confirmed(2)
	d.expect("both go on", d.RecallAll() && d.Recall(hashOf(1)))
	d.expect("the proxy has no sublease without a new copy", !d.sublets(b))
}

func TestWhatIsNotLent(t *testing.T) {
	d := newDesk(t)
	b := d.holder("a", 1)
	outdated, absent := offerOf(2), offerOf(3)
	outdated.IsCurrent, absent.Item = func() bool { return false }, Item{}
	d.expect("an outdated item is not lent", !d.lends(b, outdated))
	d.expect("an absence of unknown age is not", !d.lends(b, absent))
	d.Recall(hashOf(1))
	b.Confirmed(1)
	d.now += LeastQuiet - 1
	d.expect("a key that was just written is not", !d.lends(b, offerOf(1)))
	d.now++
	d.expect("both are once they have rested", d.lends(b, offerOf(1)) && d.lends(b, absent))
	d.Close()
	d.expect("a closed ledger lends nothing", !d.lends(b, offerOf(4)))
}

// Each further copy would make the work under the ledger's lock longer, for which the writes of all keys wait.
func TestProxyGetsOneCopyOfAKey(t *testing.T) {
	d := newDesk(t)
	b := d.holder("a", 1)
	for id := range uint64(1000) {
		d.Lend(b, &Message{ID: 2 + id}, offerOf(1))
	}
	d.expect("it gets no copy with another ID", len(d.sent(b)) == 0 && d.budget.Loans.Used() == recordBytes+holdingBytes)
	d.expect("its copy is replaced", d.lends(b, offerOf(1)) && d.budget.Loans.Used() == recordBytes+holdingBytes)
}

// The proxy waits as long as it can with each confirmation, or gives none, and may connect anew for each key.
func TestProxyCannotDelayWritesAgainAndAgain(t *testing.T) {
	for _, delay := range []time.Duration{2 * promptly, lease, WithMargin(lease)} {
		d := newDesk(t)
		var late time.Duration
		for key := uint64(0); d.now < Longest; key++ {
			b, hangUp := d.connect("reader")
			if d.lends(b, offerOf(key)) && d.sublets(b) && !d.Recall(hashOf(key)) {
				d.now += delay
				late += delay - promptly
			}
			if delay <= lease {
				b.Confirmed(1)
			}
			hangUp()
			d.now += lease
		}
		if most := Longest/penalty + 2*WithMargin(lease); late > most || late == 0 {
			t.Errorf("with a delay of %v, writes were late for %v, and may be for %v", delay, late, most)
		}
		d.holder("another user", 1<<40)
	}
}

func TestReaderThatHasHungOnceGetsNoSubleaseForLong(t *testing.T) {
	d := newDesk(t)
	connect := func() *Borrower {
		return &Borrower{Pipe: newPipe(t.Context(), maxFields), conduct: d.borrowers.join(Identity{User: "reader", IsReadOnly: true})}
	}
	b := connect()
	d.expect("it gets subleases", d.lends(b, offerOf(1)) && d.lends(b, offerOf(2)) && d.sublets(b) && d.sublets(b))
	d.Recall(hashOf(1))
	d.now += promptly
	b.Confirmed(1)
	d.expect("it may take its time", d.sublets(b))
	d.Recall(hashOf(2))
	for d.now += time.Second; d.now < 49*time.Minute; d.now += time.Minute {
		b = connect()
		d.expect("a new pipe gets no sublease", d.lends(b, offerOf(3)) && !d.sublets(b))
	}
	d.now += time.Second
	d.expect("it gets one in the end", d.sublets(b))
}

func TestReaderThatIsALittleLateEachMinuteKeepsItsSubleases(t *testing.T) {
	d := newDesk(t)
	b := &Borrower{Pipe: newPipe(t.Context(), maxFields), conduct: d.borrowers.join(Identity{User: "reader", IsReadOnly: true})}
	for key := range uint64(60) {
		d.expect("it gets a sublease", d.lends(b, offerOf(key)) && d.sublets(b))
		d.Recall(hashOf(key))
		d.now += promptly + 10*time.Millisecond
		b.Confirmed(1)
		d.expect("it gets the next one", d.sublets(b))
		d.now += time.Minute
	}
}

func TestProxyThatHasHungOnceGetsSubleasesAgain(t *testing.T) {
	d := newDesk(t)
	b := d.holder("a", 1, 2, 3, 4)
	d.Renew(b, new(Message), 5*lease)
	for key := range uint64(4) {
		d.Recall(hashOf(key))
	}
	d.now += time.Second
	b.Confirmed(3)
	d.expect("it gets a sublease", d.sublets(b))
	d.expect("the recalls count as late", d.borrowers.Late.Load() == 3)
}

func TestLedgerIsBoundedAndReleasesItsMemory(t *testing.T) {
	const keys = 1000
	d := newDesk(t)
	d.budget.Loans.SetLimit(keys * (recordBytes + holdingBytes))
	b, _ := d.connect("a")
	for key := range uint64(2 * keys) {
		d.expect("what fits is lent", d.lends(b, offerOf(key)) == (key < keys))
	}
	d.expect("the budget counts it", d.budget.Replies.Used() == d.budget.Loans.Limit())
	d.now += Longest
	d.expect("loans are kept while they last", !d.Tidy() && d.budget.Loans.Free() == 0)
	d.now++
	for range keys / tidiedAtOnce {
		d.Tidy()
	}
	d.expect("they are forgotten then", d.Tidy() && d.budget.Replies.Used() == 0)
	d.holder("b", 1)
	d.Close()
	d.expect("a closed ledger has no memory", d.budget.Replies.Used() == 0 && d.budget.Loans.Used() == 0)
}

func TestPipeThatIsNotReadEnds(t *testing.T) {
	p := NewPipe(t.Context())
	for range brokenAt/MaxValue + 1 {
		p.Queue(&Message{Kind: Copy, Item: Item{Value: make([]byte, MaxValue)}})
	}
	if cause := context.Cause(p.Context()); cause != errNotRead || p.queued != nil {
		t.Errorf("it has %d bytes, and has ended with %v", len(p.queued), cause)
	}
}

func FuzzMessage(f *testing.F) {
	full := Message{Copy, 1, []byte("key"), 2, 3, -4, 5, 6, 7, true, Item{true, 8, 9, []byte("value")}, "n1", "why"}
	if read, err := readMessage(bufio.NewReader(bytes.NewReader(full.append(nil))), maxFields); err != nil || !reflect.DeepEqual(*read, full) {
		f.Errorf("%+v is read as %+v: %v", full, read, err)
	}
	f.Add(full.append(nil))
	f.Add([]byte{255, 255, 255, 255})
	f.Fuzz(func(t *testing.T, input []byte) {
		m, err := readMessage(bufio.NewReader(bytes.NewReader(input)), maxFields)
		if err != nil {
			return
		}
		again, err := readMessage(bufio.NewReader(bytes.NewReader(m.append(nil))), maxFields)
		if err != nil || !reflect.DeepEqual(m, again) {
			t.Errorf("%+v becomes %+v: %v", m, again, err)
		}
	})
}
