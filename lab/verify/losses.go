package verify

import (
	"fmt"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
)

// kill records that a controller was killed.
type kill struct {
	node      string
	at        int64             // by the clock of the histories
	placement testbed.Placement // just before
}

// losses tells the checkers of one workload what the kills may have lost. It must not be used concurrently.
type losses struct {
	all    []history.Loss
	local  *Local
	shards map[string]int // by key
	// err is an [history.ErrUndecided] if the shard of a key is unknown, so that more was excused than necessary.
	err error
}

// lossesAt returns what the kills so far mean for a keyspace at a level.
func (l *Local) lossesAt(level string) *losses {
	ls := &losses{local: l, shards: make(map[string]int)}
	for _, k := range l.kills {
		loss := history.Loss{Node: k.node, At: k.at, Kept: l.o.Durable || !history.Leaderless(level)}
		if len(k.placement.Shards) > 0 && history.Leaderless(level) {
			loss.Executes = func(at, key string) bool {
				shard, known := ls.shardOf(key)
				return !known || k.placement.Forwards(shard, at, k.node)
			}
		}
		ls.all = append(ls.all, loss)
	}
	return ls
}

func (ls *losses) shardOf(key string) (shard int, known bool) {
	shard, known = ls.shards[key]
	if known || ls.err != nil {
		return shard, known
	}
	shard, err := ls.local.ShardOf(key, ls.local.o.Login)
	if err != nil {
		ls.err = fmt.Errorf("%w: %w", history.ErrUndecided, err)
		return 0, false
	}
	ls.shards[key] = shard
	return shard, true
}

func (ls *losses) lostAt(e history.Event) int64 { return history.LostAt(ls.all, e) }

func (ls *losses) mayLose(e history.Event) bool { return history.MayLose(ls.all, e) }
