package sharding

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/report/status"
)

// A keyspace whose items do not fit twice gets its new shards in pieces: see [placement.Pieces]. Each piece is a migration, and a failure
// ends only that piece. Between two pieces the planner repairs replicas as usual.
//
// An item is stray if it is in a shard where no client looks for it. The source has those of the last piece, which only take room. After a
// failure the target has those of the failed piece, which would revive the items that clients have deleted since. Each piece first deletes both kinds.

// quiet records since when all controllers have had one map, which has no migration. None of them has sent a copy since.
type quiet struct {
	epoch uint64
	since time.Time
}

// proposal is the map that would begin a change, and the controllers on which its new shards are placed.
type proposal struct {
	next *placement.Map
	cs   []placement.Controller
}

// forecastOf returns the forecast for a proposal to change m. If the change needs pieces, it places the new shards of the proposal for these.
func (t stocktaker) forecastOf(ctx context.Context, own peers.Describe, m *placement.Map, p proposal) (*forecast, error) {
	f, err := t.forecast(ctx, own, changeTo(m, p.next))
	if err == nil && f.needsPieces() {
		p.next.PlaceForPieces(p.cs)
		f.change, f.inPieces = changeTo(m, p.next), true
	}
	return f, err
}

// nextPiece returns the map that begins the next piece, or m if none can begin now. m has Pieces, and no Migration.
func (pl *planner) nextPiece(m *placement.Map, reports map[uint64]status.Report) *placement.Map {
	cs, unfit := pl.participants(m, reports)
	if unfit != nil || (m.Pieces.Failure != "" && !pl.copiesHaveEnded(m, reports)) {
		return m
	}
	return m.NextPiece(cs)
}

// copiesHaveEnded reports whether no copy of a failed piece can be in transit any more. It could arrive after the stray items are deleted.
// reports must be of all controllers.
func (pl *planner) copiesHaveEnded(m *placement.Map, reports map[uint64]status.Report) bool {
	for _, r := range reports {
		if r.Epoch < m.Epoch {
			return false
		}
	}
	if pl.quiet.epoch != m.Epoch {
		pl.quiet = quiet{m.Epoch, time.Now()}
	}
	return time.Since(pl.quiet.since) >= copyTimeout
}

// obstacle tells an operator why a change in pieces does not go on. It returns "" if it does, or if there is no such change.
func (pl *planner) obstacle(m *placement.Map, reports map[uint64]status.Report) string {
	if m.Pieces == nil || m.Migration != nil {
		return ""
	}
	members := pl.members(m)
	for _, id := range slices.Sorted(maps.Keys(members)) {
		name := members[id]
		if _, answers := reports[id]; !answers {
			return fmt.Sprintf("%s does not respond: start it or, if it is lost for good, run attune leave %s", name, userinput.ShellWord(name))
		}
	}
	if _, unfit := pl.participants(m, reports); unfit != nil {
		return "shards are moving, or lack copies: see attune show shards"
	}
	if m.Pieces.Failure != "" {
		return fmt.Sprintf("a piece has failed, and is repeated after %v (%s)", copyTimeout, m.Pieces.Failure)
	}
	return ""
}

// isPiece reports whether the migration is a piece of a change.
func (m *migration) isPiece() bool { return m.shardMap.Pieces != nil }

// continueCounts takes over the totals of the previous migration, which may be nil, if that is a piece of the same change.
func (m *migration) continueCounts(previous *migration) {
	if previous == nil || !m.isPiece() || previous.shardMap.Migration.ID < m.shardMap.Pieces.ID {
		return
	}
	last := previous.report()
	m.evictedBefore, m.evicted = previous.evictedBefore, last.EvictedOf
	m.counts.copied.Store(last.Copied)
}

// deleteStrays deletes the stray items before a piece. ctx bounds the wait for the target.
func (m *migration) deleteStrays(ctx context.Context) error {
	if !m.targetInUse() {
		return nil
	}
	if m.shardMap.Pieces.Failure != "" {
		if err := m.manager.sync(ctx, m.to); err != nil {
			return err
		}
		// Each holder lists the keys, as a replica may be unable to list those whose values it has lost.
		if err := m.deleteStraysIn(m.to, func(int) bool { return true }); err != nil {
			return err
		}
	}
	if err := m.deleteStraysIn(m.from, m.isFirstHolder); err != nil {
		return err
	}
	ctx, cancel := m.stepContext()
	defer cancel()
	return cmp.Or(m.manager.sync(ctx, m.from), m.check()) // no replica of the source is to evict for items that are deleted
}

// deleteStraysIn deletes the stray items that the local replicas of some shards of s list.
func (m *migration) deleteStraysIn(s *placement.Space, which func(number int) bool) error {
	isStray := func(key []byte) bool { return m.shardMap.Spaces.Of(key).First != s.First }
	for _, number := range s.Numbers() {
		if !which(number) || !holds(m.manager.id, &m.shardMap.Shards[number-1]) {
			continue
		}
		sh := m.manager.table().Local[number]
		if sh == nil {
			return fmt.Errorf("shard %d is not served", number)
		}
		if err := deleteKeys(m.ctx, m.manager, sh, s, isStray); err != nil {
			return err
		}
	}
	return nil
}
