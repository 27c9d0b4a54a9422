package top

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/top/curve"
	"github.com/attunekv/attune/internal/transport/wire"
)

// All accesses to a key must reach one simulation, whichever controller its clients use. The simulator is on the first
// controller, by name, that is alive and samples.

const (
	// batchTime is how long accesses are collected, for a batch, unless the batch becomes long sooner.
	batchTime = 250 * time.Millisecond
	// measureEvery is how often the replicas are measured, and the sampling rates are reviewed.
	measureEvery = time.Second
	// deliverTimeout bounds the delivery of a batch. A batch whose delivery fails is dropped.
	deliverTimeout = time.Second

	// otherMemory bounds the memory that a sampler uses apart from its simulator, in bytes.
	otherMemory = 4 << 20
)

// delivery is the request of wire.CallAccesses.
type delivery struct {
	From  string       `json:"from"`
	Batch *curve.Batch `json:"batch"`
}

// receipt is the response to wire.CallAccesses.
type receipt struct {
	Accepted   bool                       `json:"accepted"`
	Selections map[string]curve.Selection `json:"selections"` // by the prefix of the keyspace
}

// deliverAll sends batches until ctx ends. An idle controller sends a batch only often enough for the simulator
// to keep counting it (see curve.Silence).
func (s *sampler) deliverAll(ctx context.Context) {
	tick := time.NewTicker(measureEvery)
	defer tick.Stop()
	var last curve.Batch
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			now := time.Now()
			s.measure(now)
			s.window.review(now)
			s.memory.Hold(s.bytes())
		case <-s.recorder.Begun:
			select {
			case <-ctx.Done():
				return
			case <-s.recorder.Due:
			case <-time.After(batchTime):
			}
		}
		b := s.nextBatch()
		same := len(b.Accesses) == 0 && slices.Equal(b.Keyspaces, last.Keyspaces) && !hasGets(b)
		if !same || b.Sent-last.Sent > curve.Silence.Microseconds()/3 {
			last = curve.Batch{Sent: b.Sent, Keyspaces: b.Keyspaces}
			s.deliver(ctx, b)
		}
	}
}

func hasGets(b *curve.Batch) bool {
	return slices.ContainsFunc(b.Keyspaces, func(k curve.Keyspace) bool { return k.Gets > 0 })
}

// bytes returns the memory of the sampler.
func (s *sampler) bytes() int64 {
	bytes := s.window.memory() + s.surveyor.memory()
	if simulator := s.simulator.Load(); simulator != nil {
		bytes += simulator.Memory()
	}
	return bytes
}

func (s *sampler) nextBatch() *curve.Batch {
	b := new(curve.Batch)
	s.recorder.Take(b)
	s.measuring.Lock()
	defer s.measuring.Unlock()
	for _, sp := range *s.spaces.Load() {
		total := sp.gets()
		hits, misses := total.hits-sp.delivered.hits, total.misses-sp.delivered.misses
		sp.delivered = total
		b.Keyspaces = append(b.Keyspaces, curve.Keyspace{Prefix: sp.prefix, Gets: hits + misses, Misses: misses, Footprint: sp.footprint})
	}
	b.Sent = time.Now().UnixMicro()
	return b
}

// deliver passes a batch to the simulator, and adopts its selections.
func (s *sampler) deliver(ctx context.Context, b *curve.Batch) {
	d := delivery{s.o.Name, b}
	r, err := s.offerToPeers(ctx, d)
	switch {
	case err != nil:
		return
	case r.Accepted:
		s.simulator.Store(nil)
	default:
		r = s.receive(d)
	}
	for _, sp := range *s.spaces.Load() {
		selection, limited := r.Selections[sp.prefix]
		if !limited {
			selection = curve.Everything
		}
		sp.selection.Store(&selection)
	}
}

// offerToPeers offers a batch to the controllers whose names sort before this one's, until one accepts it.
func (s *sampler) offerToPeers(ctx context.Context, d delivery) (r receipt, err error) {
	c := s.o.Cluster()
	if c == nil {
		return r, nil
	}
	ctx, cancel := context.WithTimeout(ctx, deliverTimeout)
	defer cancel()
	listed := peers.LiveMembers(c)
	slices.SortFunc(listed, func(a, b members.Member) int { return cmp.Compare(a.Name, b.Name) })
	for _, m := range listed {
		if m.Name >= s.o.Name || r.Accepted {
			break
		}
		if err := call(ctx, c, m.ID, wire.CallAccesses, d, &r); err != nil {
			return r, err
		}
	}
	return r, nil
}

// call makes a call whose request and response are JSON.
func call(ctx context.Context, c *cluster.Cluster, to uint64, kind byte, request, response any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	body, err = c.Call(ctx, to, kind, body)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, response)
}

// receive passes a batch to the simulator of this controller, which it creates if there is none.
func (s *sampler) receive(d delivery) receipt {
	simulator := s.simulator.Load()
	if simulator == nil {
		simulator = curve.NewSimulator(prefixesOf(*s.spaces.Load()), s.o.Account.Limit()-otherMemory)
		s.simulator.CompareAndSwap(nil, simulator) // if a concurrent call won the race, this batch is lost
	}
	return receipt{true, simulator.Add(d.From, d.Batch, time.Now())}
}

// serveAccesses handles wire.CallAccesses.
func (m *Monitor) serveAccesses(_ context.Context, d delivery) (receipt, error) {
	if d.Batch == nil || len(d.Batch.Accesses) > curve.MaxAccessBytes {
		return receipt{}, errors.New("malformed batch of accesses")
	}
	s := m.sampler.Load()
	if s == nil {
		return receipt{}, nil
	}
	return s.receive(d), nil
}
