package admin

// Copies sums up how completely the shards of a cluster are replicated.
type Copies struct {
	Shards      int
	Unavailable int // shards of which no copy serves
	Short       int // shards that are served, by fewer copies than they should have
	Single      int // shards counted in Short that have only one copy
	Filling     int // shards counted in Short for which another copy is being filled
	Waiting     int // shards counted in Short that have a copy on an unreachable controller
	NoRoom      int // shards counted in Short whose missing copy fits on no controller
	Wanted      int // the largest number of copies that any shard should have
}

// Copies counts the shards that lack copies. controllers is the size of the cluster: no shard is expected to have more
// copies than there are controllers.
func (p *Placement) Copies(controllers int) Copies {
	c := Copies{Shards: len(p.Shards)}
	wanted := make(map[string]int) // by keyspace
	needsLeader := make(map[string]bool)
	for _, k := range p.Keyspaces.All {
		needsLeader[k.Prefix] = k.Level == "linearizable" || k.Level == "sequential"
		wanted[k.Prefix] = min(k.Replicas, controllers)
		c.Wanted = max(c.Wanted, wanted[k.Prefix])
	}
	for _, sh := range p.Shards {
		states := make(map[string]int)
		for _, r := range sh.Replicas {
			states[r.State]++
		}
		serving := states[Serving]
		if sh.Leader != "" || !needsLeader[sh.Keyspace] { // a replica that leaves does not report whether it serves
			serving += states[Leaving]
		}
		if serving == 0 {
			c.Unavailable++
			continue
		}
		if serving >= wanted[sh.Keyspace] {
			continue
		}
		c.Short++
		if serving == 1 {
			c.Single++
		}
		if states[Filling] > 0 {
			c.Filling++
		}
		if sh.NoRoom {
			c.NoRoom++
		}
		if states[Unreachable] > 0 {
			c.Waiting++
		}
	}
	return c
}
