package sharding

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/servers/clienthash"
	"github.com/attunekv/attune/internal/transport/wire"
)

// Each controller keeps a sample of the keys that its clients send. A hashing fits the clients if, for nearly all of
// these keys, it picks the server at which the key arrived.

const (
	// leastSample is the minimum number of sampled keys. With fewer keys a hashing could fit by chance.
	leastSample = 50
	// goodFit is the fraction of the keys that a hashing must explain to count as the hashing of the clients.
	goodFit = 0.9
)

// sample is the response to wire.CallSample.
type sample struct {
	Listen []string `json:"listen"` // the same as [status.Report.Listen]
	Keys   [][]byte `json:"keys"`
}

func (mgr *Manager) serveSample(context.Context, struct{}) (sample, error) {
	return sample{clientAddrs(mgr.env.Config.Listen, mgr.c.PeerAddr()), mgr.gate.Arrivals.Sample()}, nil
}

// fit collects the samples of all controllers that respond, and finds the hashing that fits them best.
func (mgr *Manager) fit(ctx context.Context) (*status.Fit, error) {
	table := mgr.table()
	if table.Map == nil {
		return nil, ErrNoMap
	}
	members := peers.LiveMembers(mgr.c)
	asking, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	samples, _ := peers.CallAll(asking, mgr.c, members, wire.CallSample, mgr.serveSample, struct{}{})
	f := fitting{keys: make(map[string][][]byte)}
	all := make(listeners)
	for _, m := range members {
		f.keys[m.Name], all[m.Name] = samples[m.ID].Keys, samples[m.ID].Listen
	}
	for _, space := range table.Map.Spaces { // the keyspace "" comes last, so its hashing wins
		if space.ClientHashing != nil {
			f.used = space.ClientHashing
		}
	}
	if f.used != nil {
		f.lists = append(f.lists, serverList{f.used.Servers, mgr.planner.matcher.match(ctx, f.used.Servers, all)})
	}
	f.lists = append(f.lists, listOf(all))
	return f.result(table.HasTag), nil
}

// serverList is a server list that clients may use. controllers[i] is the name of the controller behind servers[i].
type serverList struct {
	servers     []clienthash.Server
	controllers []string
}

func (l *serverList) add(server clienthash.Server, controller string) {
	l.servers, l.controllers = append(l.servers, server), append(l.controllers, controller)
}

// listOf returns a server list with the first client address of each controller, ordered by name.
func listOf(all listeners) (l serverList) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if len(all[name]) > 0 {
			l.add(clienthash.Server{Addr: all[name][0], Weight: 1}, name)
		}
	}
	return l
}

// fitting compares hashings with samples.
type fitting struct {
	keys  map[string][][]byte // the sampled keys, by the name of the controller at which they arrived
	used  *clienthash.Hashing // the hashing that the cluster uses; nil if it has none
	lists []serverList        // the lists to try; if used is set, its list is the first
}

// hits returns how many keys h sends to the controller at which they arrived. controllers names the controller behind
// each server of h.
func (f *fitting) hits(h *clienthash.Hashing, controllers []string) (n int) {
	for name, keys := range f.keys {
		for _, key := range keys {
			if controllers[h.Pick(key)] == name {
				n++
			}
		}
	}
	return n
}

// reorder returns l with each controller moved to the position that h picks for most of its keys. A controller without
// keys, or whose position is already taken, gets one of the remaining positions.
func (f *fitting) reorder(h *clienthash.Hashing, l serverList) (ordered serverList) {
	at := slices.Repeat([]int{-1}, len(l.servers)) // the index in l, by position
	var rest []int
	for i, name := range l.controllers {
		votes := make([]int, len(l.servers))
		for _, key := range f.keys[name] {
			votes[h.Pick(key)]++
		}
		if position := slices.Index(votes, slices.Max(votes)); votes[position] > 0 && at[position] < 0 {
			at[position] = i
		} else {
			rest = append(rest, i)
		}
	}
	for _, i := range at {
		if i < 0 {
			i, rest = rest[0], rest[1:]
		}
		ordered.add(l.servers[i], l.controllers[i])
	}
	return ordered
}

// best returns the hashing with the most hits, and the number of its hits. In a tie, the hashing in use wins.
func (f *fitting) best() (best *clienthash.Hashing, most int) {
	var prefix, tag string
	if f.used != nil {
		best, most = f.used, f.hits(f.used, f.lists[0].controllers)
		prefix, tag = f.used.Prefix, f.used.Tag
	}
	try := func(l serverList, hash string) *clienthash.Hashing {
		h, err := clienthash.New(l.servers, hash, prefix, tag)
		if err != nil || len(l.servers) == 0 {
			return nil // clients with this hash function cannot use this list
		}
		if n := f.hits(h, l.controllers); n > most {
			best, most = h, n
		}
		return h
	}
	for _, l := range f.lists {
		for _, hash := range clienthash.Hashes() {
			if h := try(l, hash); h != nil && h.ByPosition() {
				try(f.reorder(h, l), hash)
			}
		}
	}
	return best, most
}

// result describes the best hashing for operators. hasTag reports whether only a part of a key selects its shard.
func (f *fitting) result(hasTag func(key []byte) bool) *status.Fit {
	keys := slices.Concat(slices.Collect(maps.Values(f.keys))...)
	fit := &status.Fit{Keys: len(keys)}
	if fit.Keys < leastSample {
		fit.Summary = fmt.Sprintf("Too few different keys have arrived to tell how clients hash: %d of at least %d.", fit.Keys, leastSample)
		return fit
	}
	best, hits := f.best()
	fit.Share = float64(hits) / float64(fit.Keys)
	evidence := fmt.Sprintf("%d of %d sampled keys", hits, fit.Keys)
	switch {
	case fit.Share < goodFit:
		fit.Summary = "No known hashing fits the clients: the best one explains " + evidence + ". They may come through a load balancer, " +
			"hash in several ways, add a prefix, or know the controllers by other names than this list has."
		return fit
	case best == f.used:
		fit.Summary = "client-hashing fits the clients: it explains " + evidence + "."
	default:
		fit.Summary = fmt.Sprintf("The clients hash in a way that the cluster does not follow, which explains %s. To follow it: attune shards --client-hashing '%s'", evidence, best)
	}
	fit.Hashing = best.String()
	if tagged := len(slices.DeleteFunc(keys, func(key []byte) bool { return !hasTag(key) })); tagged > 0 && best.Tag != "{}" {
		fit.Summary = fmt.Sprintf("%d keys of the sample are placed by their text in braces, and so may take a hop: see hash-tags. %s", tagged, fit.Summary)
	}
	return fit
}
