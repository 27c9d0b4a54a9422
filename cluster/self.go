package cluster

import (
	"math/rand/v2"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/transport/protonum"
)

func newIdentity(o Options) *identity {
	if o.Log == nil {
		o.Log = zap.NewNop()
	}
	if o.Net == nil {
		o.Net = systemNetwork{}
	}
	s := &identity{
		o: o, log: o.Log, warnings: newWarner(o.Log), nonce: rand.Uint64(), joinHash: hashJoin(o.Join), opened: time.Now(),
		metaChanged: make(chan struct{}, 1), fatal: make(chan error, 1), whenSharded: make(chan struct{}),
	}
	s.names.Source = o.Net.LookupIP
	if o.Sharded {
		s.SetSharded()
	}
	return s
}

// meta returns the metadata of this controller.
func (s *identity) meta() members.Meta {
	m := members.Meta{
		ID: s.o.ID, Cluster: s.hash.Load(), Goal: s.goal.Load(), Join: s.joinHash, Expect: uint16(s.o.Expect),
		Ready: s.ready.Load() && s.Degradation() < Unready, DiskFull: s.Degradation() >= ReadOnly, DiskSlow: s.diskSlow.Load(),
		TLS: s.o.TLS.Files != nil, AdminTLS: s.o.AdminTLS, Release: s.o.Release, Protocol: protonum.Current,
		Undecided: s.undecided(), Kind: s.kind(), Peer: s.advertised.Load().peer, Listen: s.o.Listen, Also: s.o.ListenAlso, Admin: s.o.Admin,
	}
	if list := s.served.Load(); list != nil {
		m.Servers = *list
	}
	if zone := s.zone.Load(); zone != nil {
		m.Zone = *zone
	}
	if move := s.move.Load(); move != nil {
		m.Move = *move
	}
	m.SetListeners(s.o.Listeners)
	return m
}

// member describes this controller.
func (s *identity) member() members.Member {
	own := s.meta()
	at := s.advertised.Load()
	return own.OwnMember(s.o.Name, at.gossip, at.reached)
}

// newTable returns an empty table of the peers of this controller.
func (s *identity) newTable() *members.Table {
	return members.NewTable(members.Self{Name: s.o.Name, ID: s.o.ID, Cluster: s.Hash, Member: s.member})
}
