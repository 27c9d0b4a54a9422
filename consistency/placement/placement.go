// Package placement decides which controllers hold which shard of a cluster. It is pure: a [Map]
// and what is known of the controllers give the next Map. It changes as little as its bounds ask
// for, as each replica that moves is copied over the network.
//
// The bounds, the first the most important: no shard has two replicas on one controller; each has
// as many as are wanted, or one per controller if there are fewer; they are in as many zones as
// possible; no controller holds over one more than another.
//
// A controller that does not respond may be serving clients elsewhere. So its seats are replaced, but they stay
// in the Map until there is evidence that their data is gone, or was handed over.
package placement

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/attunekv/attune/consistency/keyspace"
)

// Map assigns shards to controllers. It is an item that all controllers agree on.
type Map struct {
	Epoch    uint64  `json:"epoch"`    // grows by one with each change
	Replicas int     `json:"replicas"` // wanted of each shard, unless its keyspace sets a number
	Shards   []Shard `json:"shards"`   // from number 1; zero where one is retired
	// Leaving are the names of controllers that are to hold nothing any more.
	Leaving []string `json:"leaving,omitempty"`

	// NoTags is set if braces in a key do not select its shard. It never changes.
	NoTags bool `json:"no_tags,omitempty"`

	Spaces    Spaces     `json:"keyspaces"`
	Version   uint64     `json:"version"` // of Spaces, from 1
	History   []uint32   `json:"history"` // checksums of all settings that Spaces have matched
	Migration *Migration `json:"migration,omitempty"`
	Last      Outcome    `json:"last,omitzero"`
}

// Shard is a part of the keys.
type Shard struct {
	Seats    []Seat `json:"seats,omitempty"`    // the first one should lead
	Founders []Seat `json:"founders,omitempty"` // the first members of its group
	Founded  int64  `json:"founded,omitempty"`  // when that began, in unix milliseconds
	Before   []Seat `json:"before,omitempty"`   // seats that were given up, and may still have data
	Lives    uint16 `json:"lives,omitempty"`    // the newest Life
	// Survivor is the Life of the seat that continues without a quorum, by [Map.Recover]; else 0.
	Survivor uint16 `json:"survivor,omitempty"`
	// Source is the Life of a seat in Before that was given up by a move, and has not failed since; else 0. It
	// still counts as a member: the other one of two does not continue without it.
	Source uint16 `json:"source,omitempty"`
}

// Seat is a replica.
type Seat struct {
	Name string `json:"name"` // of the controller
	ID   uint64 `json:"id"`   // of the controller
	Life uint16 `json:"life"` // counts the seats of the shard, so that none has the id of another
	Kept bool   `json:"kept"` // on disk: it survives its process
}

// Controller is the state of a controller, as input to planning.
type Controller struct {
	Name  string
	ID    uint64
	Zone  string
	Alive bool
	// Gone means that its replicas are to be replaced: it has been away for long, or is leaving.
	Gone bool
	// Away means that it does not respond. Where the replicas of a shard need a quorum, the other
	// one of two cannot continue alone, and does not wait until this controller is Gone.
	Away bool
	// Exited means that its process has announced its end. Silence does not show that.
	Exited bool
	// Stopping means that it is about to exit, and to lose its replicas.
	Stopping bool
	// Takes means that it may get more replicas.
	Takes bool
	// Keeps means that its replicas are on disk.
	Keeps bool
}

// State is that of a replica.
type State uint8

// The states of a replica.
const (
	Absent   State = iota // it does not run
	Filling               // it does not have everything yet
	Serving               // it answers clients
	Stalled               // it has the data, and does not answer clients: mostly it lacks a quorum
	Lost                  // its controller runs, and has lost its files
	Released              // it was given up, and its controller has seen that and has deleted it
)

const (
	// concurrent is how many replicas a controller copies at a time.
	concurrent = 4
	// maxBefore bounds the seats of a shard that were given up. Those of controllers that never return stay
	// until an operator declares them lost; beyond the bound the oldest counts as lost.
	maxBefore = 16
)

// New returns the Map of a new cluster with a complete table, over the controllers that take replicas.
// It has no seats if there are none. now is in unix milliseconds.
func New(t keyspace.Table, replicas int, noTags bool, cs []Controller, now int64) *Map {
	p := founder(&Map{Epoch: 1, Replicas: replicas, NoTags: noTags}, cs, now)
	p.m.adopt(p.m.allot(t))
	for i := range p.m.Shards {
		p.found(i, nil)
	}
	p.spreadLeads()
	return p.m
}

// Next returns the Map that should follow m, or m itself. stateOf returns the state of a replica;
// shard is a number from 1. A shard with a replica that is still being filled, or that is leaving,
// does not change, but for replicas whose controller is gone. now is in unix milliseconds.
func (m *Map) Next(cs []Controller, stateOf func(shard int, s Seat) State, now int64) *Map {
	next := m.clone()
	p := planner{m: next, stateOf: stateOf, now: now}
	p.look(cs)
	p.forget()
	p.restore()
	p.spreadZones()
	p.balance()
	p.spreadLeads()
	for i := range next.Shards {
		if sh := &next.Shards[i]; sh.Survivor != 0 && p.settled(i) {
			sh.Survivor, p.changed = 0, true
		}
	}
	next.Leaving = slices.DeleteFunc(next.Leaving, func(name string) bool {
		c := p.controller(name)
		gone := p.held[name] == 0 && (c == nil || !c.Alive)
		p.changed = p.changed || gone
		return gone
	})
	if !p.changed {
		return m
	}
	next.Epoch++
	return next
}

func (m *Map) clone() *Map {
	next := *m
	next.Shards, next.Leaving = slices.Clone(m.Shards), slices.Clone(m.Leaving)
	for i := range next.Shards {
		sh := &next.Shards[i]
		sh.Seats, sh.Before = slices.Clone(sh.Seats), slices.Clone(sh.Before)
	}
	return &next
}

// Recover returns the Map after an operator has declared the controllers lost that are not alive. Their seats
// that were given up are forgotten. survivors has, by the number of each shard without a quorum, the seat to
// continue with alone, or the zero Seat if the shard is to begin empty. now is in unix milliseconds.
func (m *Map) Recover(survivors map[int]Seat, cs []Controller, now int64) *Map {
	p := founder(m.clone(), cs, now)
	for i := range p.m.Shards {
		sh := &p.m.Shards[i]
		sh.Before = slices.DeleteFunc(sh.Before, func(s Seat) bool { return !p.runs(s) })
		if s, lost := survivors[i+1]; lost && s == (Seat{}) {
			p.found(i, nil)
		} else if lost {
			sh.Seats, sh.Before, sh.Survivor, sh.Source = []Seat{s}, nil, s.Life, 0
		}
	}
	p.m.Epoch++
	return p.m
}

// All returns the seats of a shard, and behind them those that were given up.
func (sh *Shard) All() []Seat { return slices.Concat(sh.Seats, sh.Before) }

// Members returns the seats that a group must not continue without: Seats, and the Source.
func (sh *Shard) Members() []Seat {
	return slices.DeleteFunc(sh.All(), func(s Seat) bool { return s.Life != sh.Source && slices.Contains(sh.Before, s) })
}

// Refounded reports whether the shard was founded anew while an earlier replica, which is still listed, was
// unreachable.
func (sh *Shard) Refounded() bool {
	return len(sh.Founders) > 0 && slices.ContainsFunc(sh.Before, func(s Seat) bool { return s.Life < sh.Founders[0].Life })
}

// Moving reports whether a replica that was given up may still run.
func (m *Map) Moving() bool {
	return slices.ContainsFunc(m.Shards, func(sh Shard) bool { return len(sh.Before) > 0 })
}

// Controllers returns one seat of each controller that has any, or has given one up.
func (m *Map) Controllers() (seats []Seat) {
	seen := make(map[uint64]bool)
	for i := range m.Shards {
		for _, s := range m.Shards[i].All() {
			if !seen[s.ID] {
				seen[s.ID], seats = true, append(seats, s)
			}
		}
	}
	return seats
}

// Held returns how many replicas a controller has.
func (m *Map) Held(name string) int { return held(m.Shards, name) }

// HeldOf is Held of one keyspace.
func (m *Map) HeldOf(s *Space, name string) int { return held(m.Shards[s.First-1:][:s.Shards], name) }

func held(shards []Shard, name string) (n int) {
	for i := range shards {
		for _, s := range shards[i].Seats {
			if s.Name == name {
				n++
			}
		}
	}
	return n
}

// Encode returns m as JSON.
func (m *Map) Encode() []byte {
	b, err := json.Marshal(m)
	if err != nil {
		panic(err) // it has nothing that JSON lacks
	}
	return b
}

// Decode reads what Encode returned. A map without keyspaces gets one, at level.
func Decode(b []byte, level string) (*Map, error) {
	m := new(Map)
	if err := json.Unmarshal(b, m); err != nil {
		return nil, fmt.Errorf("map of shards: %w", err)
	}
	if len(m.Spaces) == 0 {
		m.adopt(Spaces{{keyspace.Keyspace{Level: level, Shards: len(m.Shards)}, 1}})
	}
	return m, nil
}
