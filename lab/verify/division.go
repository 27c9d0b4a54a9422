package verify

import "strconv"

// Each shard issues versions of its own, and orders only its own keys. So if an operator divides the keys during a run, two
// writes may rightly have the same version, and the history must be judged like that of several shards.

const dividedNote = "the cluster got more shards during the run, so no order between keys of different shards was checked"

// shardCount returns the highest number of shards that a controller reports, or 0 if none responds.
func (r *run) shardCount() (most int) {
	for _, t := range r.Targets {
		all, _ := stats(t, "attune")
		n, _ := strconv.Atoi(all["shards"])
		most = max(most, n)
	}
	return most
}

// noteDivision makes all workloads count as sharded if the cluster has more shards now than before the run. It reports
// whether that has changed one.
func (r *run) noteDivision(before int) (divided bool) {
	if r.shardCount() <= max(before, 1) {
		return false
	}
	for _, j := range r.jobs {
		divided = divided || !j.space.Sharded
		j.space.Sharded = true
	}
	return divided
}
