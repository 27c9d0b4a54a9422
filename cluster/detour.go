package cluster

import (
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"go.uber.org/zap"
)

// Responds reports whether a controller is alive according to gossip and, in a cluster with several shards,
// has not been silent for half a second after something was sent to it. It is a hint for choosing a peer.
func (c *Cluster) Responds(id uint64) bool {
	return c.Condition(id).Alive && c.Silence(id) < unresponsiveTicks*pathTick
}

// Silence returns how long a live peer has sent nothing although something was sent to it, up to [LongSilence].
// A refused connection counts as half a second. In a cluster with one shard it is always 0.
func (c *Cluster) Silence(id uint64) time.Duration {
	if !c.Sharded() || id == c.o.ID || !c.Condition(id).Alive {
		return 0
	}
	return time.Duration(c.links.paths.to(id).silence.Load()) * pathTick
}

// Silence is [Cluster.Silence] for the controller of a replica.
func (bus *Bus) Silence(id uint64) time.Duration { return bus.cluster.Silence(bus.controller(id)) }

// Responds is [Cluster.Responds] for the controller of a replica.
func (bus *Bus) Responds(id uint64) bool { return bus.cluster.Responds(bus.controller(id)) }

// watchPaths checks the paths to silent peers, from the time that the cluster has several shards.
func (c *Cluster) watchPaths() {
	select {
	case <-c.WhenSharded():
	case <-c.life.ctx.Done():
		return
	}
	tick := time.NewTicker(pathTick)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-c.life.ctx.Done():
			return
		}
		for _, p := range c.links.paths.all() {
			silence := p.tick()
			if silence >= pingTicks {
				c.beginCheck(p)
			}
			if silence >= unresponsiveTicks {
				c.calls.failFast(p.id)
			}
		}
	}
}

// beginCheck runs checkPath in the background, unless the peer is dead or is being checked already.
func (c *Cluster) beginCheck(p *path) {
	if m, _ := c.Member(p.id); !m.Alive || p.checking.Swap(true) {
		return
	}
	c.life.wg.Go(func() {
		defer p.checking.Store(false)
		c.checkPath(p)
	})
}

// checkPath pings a silent peer, and changes the route to it if another one works.
func (c *Cluster) checkPath(p *path) {
	ctx, cancel := context.WithTimeout(c.life.ctx, checkEvery)
	defer cancel()
	c.life.wg.Go(func() { _, _ = c.call(ctx, p.id, callPing, nil) }) // any response ends the silence
	if !p.staysSilent(ctx, searchAfter) {
		return
	}
	if via, found := c.searchRoute(ctx, p); found && p.staysSilent(ctx, confirmFor) {
		next := newRoute(via)
		next.mustNotify.Store(true)
		c.reroute(p, next)
		_, _ = c.call(ctx, p.id, callPing, nil) // opens the connection that carries the REROUTE
	}
	p.staysSilent(ctx, checkEvery)
}

// searchRoute tries several routes concurrently, and returns the first by which a new connection reaches the peer.
func (c *Cluster) searchRoute(ctx context.Context, p *path) (via uint64, found bool) {
	candidates := c.relaysTo(p.id)
	if p.route.Load().via != 0 {
		candidates = append(candidates, 0)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var trying sync.WaitGroup
	var first sync.Once
	for _, candidate := range candidates {
		trying.Go(func() {
			if c.links.reaches(ctx, p.id, candidate) {
				first.Do(func() { via, found = candidate, true })
				cancel()
			}
		})
	}
	trying.Wait()
	return via, found
}

// relaysTo returns a few controllers that may be able to relay to a peer.
func (c *Cluster) relaysTo(id uint64) (relays []uint64) {
	for _, m := range c.Members() {
		third := !m.Self && m.ID != id
		if third && c.Responds(m.ID) && c.links.paths.to(m.ID).route.Load().via == 0 {
			relays = append(relays, m.ID)
		}
	}
	rand.Shuffle(len(relays), func(i, j int) { relays[i], relays[j] = relays[j], relays[i] })
	return relays[:min(len(relays), relaysTried)]
}

// reroute gives up the connections to a peer, and makes the next ones by another route.
func (c *Cluster) reroute(p *path, next *route) {
	was := p.route.Swap(next)
	was.cancel()
	for _, l := range c.links.existing(p.id) {
		l.giveUp()
	}
	if next.via == 0 {
		return
	}
	if was.via != next.via {
		c.log.Warn("the link to a peer is broken; connecting through another controller",
			zap.String("peer", c.members.Describe(p.id)), zap.String("through", c.members.Describe(next.via)))
	}
	c.life.start(func() { c.endDetour(p, next) })
}

// endDetour returns to the direct link as soon as that works.
func (c *Cluster) endDetour(p *path, detour *route) {
	for {
		select {
		case <-time.After(returnEvery):
		case <-detour.ctx.Done():
			return
		case <-c.life.ctx.Done():
			return
		}
		// The next process of a peer that has failed starts with a direct link, too.
		if m, _ := c.Member(p.id); !m.Alive || c.links.reaches(c.life.ctx, p.id, 0) {
			break
		}
	}
	if !p.route.CompareAndSwap(detour, newRoute(0)) {
		return
	}
	detour.cancel()
	for _, l := range c.links.existing(p.id) {
		l.reconnect() // frames that were already written still arrive
	}
	c.log.Info("connecting directly to a peer again", zap.String("peer", c.members.Describe(p.id)))
}

// readReroute reads a REROUTE frame of n bytes, and takes the route by which a peer has reached this controller.
func (c *Cluster) readReroute(r io.Reader, from uint64, n int) error {
	if n != 8 {
		return protocolError("malformed route")
	}
	body, err := readFixed(r, n)
	if err != nil {
		return unexpectedEOF(err)
	}
	via := binary.LittleEndian.Uint64(body)
	if via == from || via == c.o.ID {
		return protocolError("invalid route")
	}
	// If both ends have found a detour at the same time, each keeps its own.
	p := c.links.paths.to(from)
	if own := p.route.Load(); own.via == 0 || time.Since(own.chosen) > checkEvery {
		c.reroute(p, newRoute(via))
	}
	return nil
}
