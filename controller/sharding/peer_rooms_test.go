package sharding

import (
	"testing"

	"github.com/attunekv/attune/internal/report/status"
)

func TestSilentPeerKeepsItsRoom(t *testing.T) {
	const both = status.WithOffers | status.WithRooms
	var peer peerRoom
	if !peer.mayHaveValues() {
		t.Error("a peer that has never responded counts as down")
	}
	down := []status.Room{{Shards: []int{1}, Servers: []status.Server{{Down: true}}}}
	peer.record(both, &status.Controller{Offers: status.Offers{1: 5}, Rooms: down})
	peer.record(status.WithOffers, &status.Controller{Offers: status.Offers{1: 6}})
	if peer.mayHaveValues() {
		t.Error("a request for offers has changed the rooms")
	}
	peer.record(both, new(status.Controller))
	if peer.offers[1] != 6 || peer.rooms == nil || !peer.mayHaveValues() {
		t.Errorf("silent: %+v", peer)
	}
	peer.record(both, &status.Controller{Offers: status.Offers{}}) // as from a release without rooms
	if len(peer.offers) != 0 || peer.silent != status.WithRooms {
		t.Errorf("with offers only: %+v", peer)
	}
}

func TestOffersDoNotWaitForTheManager(t *testing.T) {
	set, mgr := new(Set), new(Manager)
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	mgr.publishShards()
	set.newest.Store(mgr)
	if set.Offers() == nil {
		t.Error("a controller without shards seems silent")
	}
}
