package group_test

import (
	"strconv"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/test/attunetest"
)

// longestDelay is how long an attempt of a simProxy may wait in the socket of a controller that pauses.
const longestDelay = 4 * time.Second

// simProxy numbers writes, and repeats them while earlier attempts are still on their way.
type simProxy struct {
	s     *sim
	free  []attune.WriteID
	slots uint64

	writes, repeated, unknown int
}

// useProxy makes the clients send their writes through a proxy. In half of the runs, members drop nearly all receipts at once.
func (s *sim) useProxy() {
	s.proxy = &simProxy{s: s}
	if s.rng.IntN(2) == 0 {
		s.receiptLimit = 1 << 20
		for _, n := range s.nodes {
			n.m.Receipts.SetLimit(s.receiptLimit)
		}
	}
}

// take returns the number for a new write. Some get a new slot, although others are free.
func (p *simProxy) take() (id attune.WriteID) {
	if last := len(p.free) - 1; last >= 0 && p.s.rng.IntN(20) > 0 {
		id, p.free = p.free[last], p.free[:last]
	} else {
		p.slots++
		id = attune.WriteID{Slot: p.slots, Position: 1}
	}
	id.Round++
	return id
}

func (p *simProxy) do(in simInput, then func(simOutput)) {
	s, began, ended := p.s, p.s.now, false
	in.attempt.ID = p.take()
	p.writes++
	end := func(out simOutput) {
		if !ended {
			ended, p.free = true, append(p.free, in.attempt.ID)
			then(out)
		}
	}
	var attempt func()
	attempt = func() {
		if ended || s.now-began > 3*time.Second {
			return
		}
		p.send(in, began, end)
		s.after(time.Duration(1+s.rng.IntN(300))*time.Millisecond, func() {
			if !ended && !in.attempt.Repeat {
				p.repeated++
			}
			in.attempt.Repeat = true
			attempt()
		})
	}
	attempt()
	s.after(4*time.Second, func() {
		if !ended {
			p.unknown++
			end(simOutput{unknown: true})
		}
	})
}

// send makes one attempt at any member, and calls succeeded if that gives a result.
func (p *simProxy) send(in simInput, firstSent time.Duration, succeeded func(simOutput)) {
	s, delay := p.s, time.Duration(0)
	if s.rng.IntN(50) == 0 {
		delay = time.Duration(s.rng.Int64N(int64(longestDelay)))
	}
	s.after(delay, func() {
		n := s.nodes[s.rng.IntN(len(s.nodes))]
		if n.core == nil || !n.m.State.Formed {
			return
		}
		age := s.now - firstSent
		if s.broken.hidesAge {
			age = 0
		}
		in.attempt.Span = uint32((age + opTimeout).Milliseconds()) + 2
		n.do(in, func(out simOutput) {
			if !out.unknown && !out.refused {
				succeeded(out)
			}
		})
	})
}

// The histories stay linearizable although writes are sent several times.
func TestSimulationOfRepeatedWrites(t *testing.T) {
	attunetest.Slow(t)
	first, count := simSeeds(t, 10)
	var writes, repeated, unknown int
	for seed := first; seed < first+count; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			s := newSim(t, seed, broken{})
			s.useProxy()
			if seed%2 == 0 {
				s.varyLeases()
			}
			if err := s.judge(); err != nil {
				t.Error(err)
			}
			writes, repeated, unknown = writes+s.proxy.writes, repeated+s.proxy.repeated, unknown+s.proxy.unknown
		})
	}
	t.Logf("of %d writes, %d were repeated, and %d stayed unknown", writes, repeated, unknown)
	if repeated <= unknown {
		t.Error("no repeated write has succeeded")
	}
}
