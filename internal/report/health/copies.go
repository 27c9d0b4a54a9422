package health

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/attunekv/attune/internal/report/status"
)

// Covers returns how many copies a shard should have, and whether it has them. replicas is the setting of its keyspace.
// No shard is expected to have more copies than its cluster has controllers, counting the absent ones.
func Covers(copies, replicas, controllers int) (wanted int, c status.Coverage) {
	wanted = min(replicas, controllers)
	switch {
	case copies == 0:
		return wanted, status.NoCopy
	case copies < wanted:
		return wanted, status.SomeCopies
	}
	return wanted, status.AllCopies
}

// JudgeShards returns the shards of p with their Copies, Wanted and Coverage. controllers is the size of the cluster.
func JudgeShards(p *status.Placement, controllers int) (judged []status.ShardPlacement) {
	keyspaces := make(map[string]status.Keyspace)
	for _, k := range p.Keyspaces.All {
		keyspaces[k.Prefix] = k
	}
	for _, sh := range p.Shards {
		k := keyspaces[sh.Keyspace]
		sh.Copies = count(&sh, status.CopyServing)
		needsLeader := k.Level == "linearizable" || k.Level == "sequential"
		if sh.Leader != "" || !needsLeader { // a replica that leaves does not report whether it serves
			sh.Copies += count(&sh, status.CopyLeaving)
		}
		sh.Wanted, sh.Coverage = Covers(sh.Copies, k.Replicas, controllers)
		judged = append(judged, sh)
	}
	return judged
}

func count(sh *status.ShardPlacement, state status.CopyState) (n int) {
	for _, r := range sh.Replicas {
		if r.State == state {
			n++
		}
	}
	return n
}

// SumShards sums up a placement whose shards are judged.
func SumShards(p *status.Placement) *status.Shards {
	var fullness []string
	for _, k := range p.Keyspaces.All {
		fullness = append(fullness, fmt.Sprint(cmp.Or(k.Prefix, `""`), " ", k.Full))
	}
	sum := &status.Shards{All: len(p.Shards), Advice: p.Advice, Fullness: strings.Join(fullness, ", "), ChangeWaits: p.Keyspaces.Last.Waits}
	for _, sh := range p.Shards {
		sum.Wanted = max(sum.Wanted, sh.Wanted)
		if sh.Coverage == status.NoCopy {
			sum.Unavailable++
		}
		if sh.Coverage != status.SomeCopies {
			continue
		}
		sum.Short++
		if sh.Copies == 1 {
			sum.Single++
		}
		if count(&sh, status.CopyFilling) > 0 {
			sum.Filling++
		}
		if count(&sh, status.CopyUnreachable) > 0 {
			sum.Waiting++
		}
		if sh.NoRoom {
			sum.NoRoom++
		}
	}
	return sum
}
