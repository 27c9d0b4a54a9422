package collect

import (
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/replica/index"
)

// mayLackAllOf reports whether this replica may have begun to serve without the items of a member, as when its shard has
// begun anew, or the source of a move has failed. An expulsion would then cost the whole shard, and not only the writes of
// an absence. A horizon rules that out, since the first agreement waits for such members.
func (c *Collector) mayLackAllOf(id uint64) bool {
	return c.Sharded && c.state.Replica.Index.Collected() == 0 && !c.matched[id]
}

// canWait reports whether there is room for more of what only agreements remove: tombstones, and the rules of flushed
// prefixes.
func (c *Collector) canWait() bool {
	return !c.tooMany() && c.state.Replica.Index.Prefixes() < index.MaxPrefixes/2
}

// noteExpelled records and logs the members that a completed agreement has left out.
func (c *Collector) noteExpelled(v *promise, now time.Duration) {
	was := c.expelled
	c.expelled = make(map[uint64]bool)
	for _, id := range v.expelled {
		c.expelled[id] = true
		if p := c.peers.ByID[id]; p != nil && !was[id] {
			c.reportExpulsion(v, now-c.absent[id], "a controller", zap.String("name", p.Name), zap.Uint64("id", id))
		}
	}
	// A controller that restarts without its data is unlisted until it has joined again. A real expulsion takes longer,
	// and is reported at least by the member that has waited for it.
	since := c.presence.lastComplete
	longUnlisted := c.unlisted() > 0 && now-since >= min(minAbsent, c.MaxAge)
	if longUnlisted && c.stats.LastRun <= since {
		c.reportExpulsion(v, now-since, "each controller that was not seen since the start", zap.Int("controllers", c.unlisted()))
	}
}

func (c *Collector) reportExpulsion(v *promise, absent time.Duration, whom string, fields ...zap.Field) {
	why := "a peer has too many tombstones, or has missed it for longer"
	if absent >= c.MaxAge {
		why = "it was absent longer than tombstone-max-age"
	} else if c.tooMany() {
		why = "its absence has left too many tombstones"
	}
	c.stats.Expulsions++
	c.state.Log.With(fields...).Warn("expelled "+whom+", as "+why+": if it returns, it drops older items that its peers do not have",
		zap.Time("horizon", time.UnixMilli(hlc.Millis(v.horizon))), loss.Expelled.Field())
}
