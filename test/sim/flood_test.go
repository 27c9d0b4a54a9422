package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

const (
	floodPrefix = "flood:"
	// beyondTheLog is more bytes than a controller of a seed keeps for an absent peer.
	beyondTheLog = 6 << 20
	floodRate    = 8 << 20 // bytes a second
	floodTTL     = 15
)

// flood is a client of a seed that writes much during a fault. Its items expire, are flushed, or stay.
type flood struct {
	keys    []string
	ttl     int
	flushed bool
	reads   bool // it reads some of its items again, from which the adaptive policy learns
}

// beginFlood writes more than the log for peers holds. If the plan has a capacity, the flood fills the cluster.
// Otherwise it overwrites a few keys.
func (s *story) beginFlood(m *machine) {
	size, written, distinct := s.plan.floodSize, beyondTheLog, 400<<10
	if s.plan.capacity > 0 {
		distinct = s.plan.capacity * 5 / 4
		if s.divided {
			distinct = distinct * min(s.controllers, 2*s.leastCopies) / s.leastCopies
		}
		written = max(written, distinct)
	}
	f := &flood{keys: keys(floodPrefix, distinct/size), reads: s.plan.capacity > 0 && s.plan.policy == policy.Adaptive}
	mustGo := s.plan.capacity > 0 && s.plan.policy == policy.None
	switch choice := s.rand.IntN(4); {
	case choice == 0:
		f.ttl = floodTTL
	case choice == 1 || mustGo:
		f.flushed = true
	}
	s.flood = f
	s.journal.note("flood at %v: %d sets of %d keys, TTL %d", m, written/size, len(f.keys), f.ttl)
	s.flooding.Go(func() { f.write(s.world, m, written/size, size) })
}

// write has several connections, so that a shard which does not answer holds up only some. It ends after longFault.
func (f *flood) write(w *world, m *machine, sets, size int) {
	const connections = 16
	value, end := strings.Repeat("f", size), time.Now().Add(longFault)
	results := make(chan history.History, connections)
	for first := range connections {
		go func() {
			var h history.History
			var c *history.Client
			for i := first; i < sets && time.Now().Before(end); i += connections {
				time.Sleep(time.Duration(connections*size) * time.Second / floodRate)
				if c == nil {
					c, _ = history.Dial(w.target(m), false, clientTimeout) // m may be down
				}
				if c == nil {
					continue
				}
				out := c.Do(history.Op{Kind: history.Set, Key: f.keys[i%len(f.keys)], Value: value, TTL: f.ttl}, 0)
				h = append(h, history.Event{Node: m.name, Out: out})
				if f.reads && i%2 == 0 && out.Status == history.Stored {
					out = c.Do(history.Op{Kind: history.Get, Key: f.keys[rand.IntN(i/4+1)%len(f.keys)]}, 0)
				}
				if out.Status == history.Unknown {
					c.Close()
					c = nil
				}
			}
			results <- h
		}()
	}
	var all history.History
	for range connections {
		all = append(all, <-results...)
	}
	w.onlyKnownErrors(all)
	w.journal.note("the flood has stored %d values", all.Answered())
	if slices.ContainsFunc(all, func(e history.Event) bool { return strings.Contains(e.Out.Value, outOfMemory) }) {
		w.journal.note("a full cache has refused writes")
	}
}

// endFlood is called after the healing. A cache that is full and does not evict is healthy only after it.
func (s *story) endFlood() {
	s.flooding.Wait()
	if s.flood.flushed {
		time.Sleep(clientTimeout) // until sets of unknown outcome can have no effect
		s.flush("flush_prefix " + floodPrefix)
	}
}

// flush repeats a command until a controller has executed it.
func (s *story) flush(command string) {
	s.await(command, func() error {
		for _, m := range s.machines {
			if err := cmp.Or(s.supervise(m), s.ready(m)); err != nil {
				return fmt.Errorf("%v: %w", m, err)
			}
		}
		c := s.pipeline(s.any())
		defer c.Close()
		return c.ask(command+"\r\n", "OK\r\n")
	})
	s.journal.note("%s is done", command)
}

// checkFlood requires that the items of the flood are gone if they should be, and else that the controllers agree on some.
func (s *story) checkFlood() {
	f := s.flood
	switch {
	case f.flushed:
		s.must(s.have(f.keys, ""))
	case f.ttl > 0:
		time.Sleep(floodTTL * time.Second)
		s.must(s.have(f.keys, ""))
	default:
		s.await("the controllers agree on the flood", func() error {
			survey, err := s.load.recorders[0].Survey(s.targets(s.machines), f.keys[max(len(f.keys)-8, 0):])
			return cmp.Or(err, survey.Agree())
		})
	}
}
