package debt

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

const (
	// maxPayment limits the debts that are paid over one connection.
	maxPayment = 4096
	// maxBatch limits those that are paid together. Their requests and responses must fit into the sockets.
	maxBatch = 128
	// paymentPause is the time after an attempt that has ended no debt.
	paymentPause = 250 * time.Millisecond
	// ageRounding is by how much an age may be too high, as it is the difference of two times in whole milliseconds.
	ageRounding = time.Millisecond
	// maxLooks is how often a value is examined if the responses are too slow to tell whether it is old. It then stays.
	maxLooks = 3
	// unmatchedCAS is a condition that no item meets. 0 would not do, as all items of an old server with -C have that cas.
	unmatchedCAS = "C18446744073709551615"
)

// PayAll pays the debts of the port as soon as it can, until ctx ends.
func (b *Book) PayAll(ctx context.Context) {
	for ctx.Err() == nil {
		isIdle := b.Count() == 0
		b.ledger.update() // it may have further debts, for which there is room now
		if isIdle {
			select {
			case <-b.debts.added:
			case <-ctx.Done():
			}
		} else if b.Pay(ctx, b.debts.some(maxPayment)) == 0 {
			sleep.For(ctx, paymentPause)
		}
	}
}

// Pay tries to pay debts, for each login at one controller after the other until some have ended. It returns how many have ended.
func (b *Book) Pay(ctx context.Context, due Due) (ended int) {
	for as, debts := range due {
		p := payment{book: b, as: as}
		for dial := range b.o.Controllers {
			p.run(ctx, dial, debts)
			if p.ended > 0 {
				break
			}
		}
		ended += p.ended
	}
	return ended
}

// payment pays some debts of one login. Only the last command for a debt changes anything, and it names one value by its cas. So
// it does no harm however late it arrives, and however often.
type payment struct {
	book  *Book
	as    Login
	conn  net.Conn
	lines *bufio.Reader
	ended int
}

// step is a debt, with the flags of its next command.
type step struct {
	Debt
	flags string
}

// run makes one attempt at a controller. It ends at the first batch that is in vain.
func (p *payment) run(ctx context.Context, dial Dial, debts []Debt) {
	conn, err := p.connect(ctx, dial)
	_, isRejected := errors.AsType[*client.LoginError](err)
	if isRejected && p.as.User != "" {
		p.giveUpLogin(debts, err)
	}
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	p.conn, p.lines = conn, bufio.NewReader(conn)
	for batch := range slices.Chunk(debts, maxBatch) {
		before := p.ended
		p.payBatch(batch)
		if p.ended == before {
			return
		}
	}
}

// giveUpLogin is called when the login of a client is no longer valid. Only in a file can its debts wait for another one.
func (p *payment) giveUpLogin(debts []Debt, why error) {
	if p.book.ledger != nil {
		p.book.ledger.reject(p.as).Await()
		return
	}
	for _, d := range debts {
		p.lose(d, why.Error())
	}
}

func (p *payment) connect(ctx context.Context, dial Dial) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, retry.Patience)
	defer cancel()
	return dial(ctx, p.as)
}

func (p *payment) payBatch(debts []Debt) {
	debts = p.spareLasting(debts)
	for range maxLooks {
		var old []step
		old, debts = p.examine(debts)
		p.ask("md", old, func(s step, response []byte) { p.conclude(s.Debt, response) })
	}
	for _, d := range debts {
		p.end(d, &p.book.o.Counts.Needless)
	}
}

// spareLasting ends the debts whose value stays because of eviction=none, and returns the others. It comes first and only reads, as
// a write may take longer to fail than commands wait. The read may lag, so only its keyspace counts, and not whether it finds a value.
func (p *payment) spareLasting(debts []Debt) (rest []Debt) {
	var unknown []step
	for _, d := range debts {
		if d.mayLeaveValue() {
			unknown = append(unknown, step{d, protocol.AgeFlag})
		}
	}
	spared := make(map[string]bool)
	p.ask("me", unknown, func(s step, response []byte) {
		switch lasting, known := protocol.ParseLasting(response); {
		case known && lasting:
			spared[s.Key] = true
			p.end(s.Debt, &p.book.o.Counts.Needless)
		case known:
			p.book.debts.noteEvictable(p.as, s.Key)
		}
	})
	return slices.DeleteFunc(slices.Clone(debts), func(d Debt) bool { return spared[d.Key] })
}

// examine ends the debts that need no removal. It returns the removals of old values, and the debts whose value was written at about
// their time. It leaves out those whose commands have failed.
func (p *payment) examine(debts []Debt) (old []step, unclear []Debt) {
	var all, present []step
	for _, d := range debts {
		all = append(all, step{Debt: d, flags: unmatchedCAS}) // it changes nothing, but only a write goes to the leader or the owner
	}
	began := time.Now()
	p.ask("md", all, func(s step, response []byte) {
		if !p.conclude(s.Debt, response) && statusOf(response) == "EX" {
			present = append(present, step{s.Debt, protocol.AgeFlag})
		}
	})
	p.ask("me", present, func(s step, response []byte) {
		value, found := protocol.ParseValueAge(response)
		cutoff := s.Before
		if value.Lasting {
			cutoff = s.LastingBefore
		}
		// The controller has read its clock at some time between began and now.
		earliest, latest := began.Add(-value.Age), time.Now().Add(ageRounding-value.Age)
		switch {
		case !found:
			p.conclude(s.Debt, response)
		case latest.Before(cutoff):
			old = append(old, step{Debt: s.Debt, flags: "C" + strconv.FormatUint(value.CAS, 10)})
		case earliest.Before(cutoff):
			unclear = append(unclear, s.Debt)
		default:
			p.end(s.Debt, &p.book.o.Counts.Needless)
		}
	})
	return old, unclear
}

// ask sends a meta command for each step, and passes the responses to each, for as long as they arrive.
func (p *payment) ask(command string, steps []step, each func(s step, response []byte)) {
	if len(steps) == 0 {
		return
	}
	var requests []byte
	for _, s := range steps {
		requests = protocol.AppendMeta(requests, command, s.Key, s.flags)
	}
	p.conn.SetDeadline(time.Now().Add(retry.Patience))
	_, _ = p.conn.Write(requests) // the reads fail, too
	for _, s := range steps {
		response, err := p.lines.ReadSlice('\n')
		if err != nil {
			p.conn.Close() // so that no later command takes these responses for its own
			p.lines.Reset(p.conn)
			return
		}
		each(s, response)
		p.conn.SetDeadline(time.Now().Add(retry.Patience))
	}
}

func statusOf(response []byte) string {
	status, _, _ := bytes.Cut(bytes.TrimSpace(response), []byte(" "))
	return string(status)
}

// conclude ends a debt and returns true, unless the response calls for a further command.
func (p *payment) conclude(d Debt, response []byte) bool {
	counts := p.book.o.Counts
	switch status := statusOf(response); {
	case status == "HD":
		p.end(d, &counts.Removed)
	case status == "NF", protocol.Relay{}.Denied(response): // the write would have been denied, too
		p.end(d, &counts.Needless)
	case status == "CLIENT_ERROR":
		p.lose(d, string(bytes.TrimSpace(response)))
	default:
		return false
	}
	return true
}

func (p *payment) end(d Debt, count *atomic.Uint64) {
	p.ended++
	if p.book.debts.end(p.as, d) {
		count.Add(1)
	}
}

func (p *payment) lose(d Debt, why string) {
	p.ended++
	if p.book.debts.end(p.as, d) {
		p.book.Lose(why)
	}
}
