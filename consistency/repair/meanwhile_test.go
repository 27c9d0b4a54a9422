package repair_test

import (
	"context"
	"errors"
	"testing"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/simnet"
)

// joinedBy gives p a fetcher that knows only old when it begins to ask, and newcomer too from then on.
func (p *peer) joinedBy(old, newcomer *peer) {
	known := []members.Member{{ID: old.id}}
	census := func() (live []members.Member, absent int) {
		live, known = known, []members.Member{{ID: old.id}, {ID: newcomer.id}}
		return live, 0
	}
	p.fetcher = repair.NewFetcher(p.cluster.Bus, p.Replica, census, p, false)
}

func TestAReplicaThatJoinsDuringAVerdictIsAsked(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		var servers []kvadapter.Backend
		all := peersOf(t, func() node {
			server := newServers()
			servers = append(servers, server)
			return filledNode(t, server, 0)
		}, 3)
		for _, p := range all {
			p.put(t, "k", 7, "seven")
		}
		a, b, c := all[0], all[1], all[2]
		if err := errors.Join(servers[0].Delete(t.Context(), a.key("k")), servers[1].Delete(t.Context(), b.key("k"))); err != nil {
			t.Fatal(err)
		}
		it := a.Peek(a.key("k"), false)
		id := values.ID{Hash: a.key("k").Hash, Stored: 7}

		a.joinedBy(b, b)
		if lost, err := a.fetcher.JudgeAll(t.Context(), id); len(lost) != 1 {
			t.Errorf("without a newcomer, the backfill evicts nothing: %v", err)
		}
		a.joinedBy(b, c)
		if lost, err := a.fetcher.JudgeAll(t.Context(), id); len(lost) > 0 || err == nil {
			t.Errorf("the backfill evicts %v, with the error %v", lost, err)
		}
		a.joinedBy(b, c)
		if value, _, _ := a.fetch(t, "k", it); value != "seven" {
			t.Errorf("a read gets %q", value)
		}
	})
}

func TestAWriteDuringTheLastPollIsRead(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 3)
		a, b := all[0], all[1]
		it := a.lost(t, "k", 7, "seven")
		b.lost(t, "k", 7, "seven")
		a.position.Store(1) // the third peer waits to catch up, so that the round times out
		b.cluster.HandleCall(wire.CallVotes, func(context.Context, uint64, []byte) ([]byte, error) {
			a.put(t, "k", 8, "eight")
			return []byte{byte(values.VoteMissing)}, nil
		})
		if value, _, _ := a.fetch(t, "k", it); value != "eight" {
			t.Errorf("a read gets %q", value)
		}
	})
}
