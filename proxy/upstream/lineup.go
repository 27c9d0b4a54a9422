package upstream

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/network"
)

// followAll keeps the list of controllers up to date, and follows each of them until ctx ends.
func (ch *Chooser) followAll(ctx context.Context) {
	var following sync.WaitGroup
	defer following.Wait()
	type followed struct {
		*Controller
		stop context.CancelFunc
	}
	known := make(map[endpoint]followed)
	for nextLookup := time.After(0); ; { // after a reload, some are known before the first lookup
		l, listed := lineup{from: ch.roster.Load()}, ch.listed()
		learned := ch.shortlisted(l.from, listed)
		all := slices.Concat(listed, learned)
		// A single controller is only the way into the cluster. But at a weaker level, the clients of several proxies may rely on sharing it.
		isList := len(listed) > 1 || !l.from.isLinearizable
		if !isList {
			ch.dialer.sortByPreference(all)
		}
		for _, e := range all {
			isLearned := slices.Contains(learned, e)
			if _, found := known[e]; !found {
				c := &Controller{endpoint: e, chooser: ch, dialer: ch.dialer, recheck: make(chan struct{}, 1)}
				c.isLearned.Store(isLearned) // before it connects
				its, stop := context.WithCancel(ctx)
				known[e] = followed{c, stop}
				following.Go(func() { c.follow(its) })
				following.Go(func() { c.probe(its) })
			}
			known[e].isLearned.Store(isLearned)
			l.controllers = append(l.controllers, known[e].Controller)
		}
		if isList {
			l.preferred = l.controllers[:len(listed)]
		}
		ch.setLineup(l)
		maps.DeleteFunc(known, func(e endpoint, f followed) bool {
			gone := !slices.Contains(all, e)
			if gone {
				f.stop()
			}
			return gone
		})
		select {
		case <-ctx.Done():
			return
		case <-ch.mustRelist:
		case <-nextLookup:
			ch.lookUpAll(ctx)
			nextLookup = time.After(lookupEvery)
		}
	}
}

// listed returns the known endpoints of the settings in the order of preference.
func (ch *Chooser) listed() (all []endpoint) {
	for _, n := range ch.names {
		all = append(all, n.endpoints...)
	}
	ch.dialer.sortByPreference(all)
	return slices.Compact(all)
}

// lookUpAll updates ch.names. A name keeps its addresses while it cannot be resolved.
func (ch *Chooser) lookUpAll(ctx context.Context) {
	names := ch.names
	var lookups sync.WaitGroup
	for i, addr := range ch.o.Controllers {
		lookups.Go(func() {
			found, err := ch.dialer.lookUp(ctx, addr, names[i].endpoints)
			if err == nil {
				names[i].endpoints = found
			} else if !names[i].failing && ctx.Err() == nil {
				ch.o.Log.Warn("cannot look up a controller", zap.String("controller", addr), zap.Error(err))
			}
			names[i].failing = err != nil
		})
	}
	lookups.Wait()
}

// learnedLimit returns how many learned members the port follows.
func (ch *Chooser) learnedLimit() int {
	if ch.o.FollowsAll {
		return maxPerName
	}
	return maxLearned
}

// shortlisted returns the members to follow, besides the endpoints of the settings.
func (ch *Chooser) shortlisted(r *roster, listed []endpoint) []endpoint {
	inUse := ch.former
	if c := ch.current.Load(); c != nil && ch.hasStarted() {
		inUse = c.endpoint
	}
	for _, c := range ch.All() {
		if c.isLearned.Load() && c.hasFailed() {
			ch.shortlist.update(c.endpoint, func(n *note) { n.failedAt = time.Now() })
		}
	}
	others := slices.DeleteFunc(slices.Clone(r.members), func(e endpoint) bool { return slices.ContainsFunc(listed, e.isAt) })
	chosen := ch.shortlist.first(ch.learnedLimit(), others)
	if slices.Contains(others, inUse) && !slices.Contains(chosen, inUse) {
		chosen = append(chosen, inUse)
	}
	return chosen
}

// measureMembers finds the round trip to each member once, without a login, unless all of them are followed. It returns when ctx ends.
func (ch *Chooser) measureMembers(ctx context.Context) {
	d := ch.dialer
	for sleep.For(ctx, lookupEvery) {
		for _, e := range ch.shortlist.unmeasured(ch.learnedLimit()) {
			began, c := time.Now(), &Controller{endpoint: e, chooser: ch, dialer: d}
			roundTrip, err := c.measure(ctx, network.Dialer(d.o.Net), false)
			switch {
			case err != nil:
				ch.shortlist.update(e, func(n *note) { n.failedAt = time.Now() })
			case !d.o.Stalls.AnySince(began):
				ch.shortlist.update(e, func(n *note) { n.probed = probed{roundTrip: roundTrip, measured: true} })
			}
		}
	}
}
