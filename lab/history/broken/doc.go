// Package broken has stores that violate a guarantee, each in one way, and some that are
// correct: the checkers of package history must detect the former, and accept the latter.
//
// A [Log] simulates replicas that apply one order of writes, a [Gossip] replicas that execute
// commands independently. Both execute one command at a time, with random numbers from a seed.
// [Logged] and [Gossiped] run the clients of a workload on them, in simulated time. [Serve]
// makes one available on the wire, where it looks like a cluster of controllers. [Defects]
// lists all ways to be broken.
package broken

// Defect is a store with a certain defect.
type Defect struct {
	Name  string // empty: a correct store
	About string
	Level string // that it claims to have

	Log    LogFault    // at the levels linearizable and sequential
	Gossip GossipFault // at causal and eventual
	Read   ReadFault
	// With Immortal, items never expire; with Hasty, they expire after half their TTL. Undead delivers old writes
	// again. Rot corrupts large values. Belated executes some commands long after their timeout.
	Immortal, Hasty, Undead, Rot, Belated bool

	// Workload names the workload that reveals the defect, and Check the checker that detects it.
	Workload, Check string
}

// Defects returns every broken store, each with the workload that reveals it and the checker
// that must detect it.
func Defects() []Defect {
	return []Defect{
		{Name: "stale", About: "reads are answered by replicas that lag behind", Level: "linearizable", Log: Lagging, Workload: "register", Check: "linearizable"},
		{Name: "older-read", About: "a read returns an older version than an earlier one", Level: "linearizable", Log: Forgetful, Workload: "register", Check: "fresh reads"},
		{Name: "backward", About: "a connection reads backwards", Level: "sequential", Log: Forgetful, Workload: "register", Check: "sequential"},
		{Name: "lost-write", About: "some acknowledged writes are not executed", Level: "linearizable", Log: Losing, Workload: "register", Check: "linearizable"},
		{Name: "lost-append", About: "some acknowledged appends are not executed", Level: "linearizable", Log: Losing, Workload: "append", Check: "linearizable"},
		{Name: "lost-lock", About: "some acquired locks are not stored", Level: "linearizable", Log: Losing, Workload: "lock", Check: "linearizable"},
		{Name: "lost-member", About: "some acknowledged sets are missing at the end", Level: "sequential", Log: Losing, Workload: "set", Check: "kept sets"},
		{Name: "twice", About: "some increments are executed twice", Level: "linearizable", Log: Doubling, Workload: "counter", Check: "linearizable"},
		{Name: "twice-hot", About: "some increments of one hot counter are executed twice", Level: "sequential", Log: Doubling, Workload: "incr", Check: "counter"},
		{Name: "blind-cas", About: "cas does not compare", Level: "linearizable", Log: Careless, Workload: "cas", Check: "linearizable"},
		{Name: "misorder", About: "some versions are issued late", Level: "sequential", Log: Misordering, Workload: "register", Check: "sequential"},
		{Name: "immortal", About: "items are returned after their expiry", Level: "linearizable", Immortal: true, Workload: "expire", Check: "expiry"},
		{Name: "hasty", About: "items expire too early", Level: "eventual", Hasty: true, Workload: "expire", Check: "expiry"},
		{Name: "late-version", About: "items that expire get their versions late", Level: "sequential", Log: Misordering, Workload: "expire", Check: "version order"},
		{Name: "belated", About: "commands of unknown outcome are executed much later", Level: "eventual", Belated: true, Workload: "register", Check: "deadlines"},
		{Name: "no-causes", About: "updates are visible before their causes", Level: "causal", Gossip: AnyOrder, Workload: "chain", Check: "chains"},
		{Name: "item-by-item", About: "a replica applies the state of another one item at a time", Level: "causal", Gossip: ItemByItem, Workload: "chain", Check: "causal"},
		{Name: "no-tombstones", About: "a delete leaves no tombstone, and old writes arrive again", Level: "eventual", Gossip: NoTombs, Undead: true, Workload: "remove", Check: "converged"},
		{Name: "resurrection", About: "items that were deleted on all replicas return later", Level: "eventual", Gossip: NoTombs, Undead: true, Workload: "remove", Check: "settled"},
		{Name: "dropped", About: "some updates never reach one replica", Level: "eventual", Gossip: Dropping, Workload: "register", Check: "converged"},
		{Name: "amnesia", About: "some acknowledged writes are not executed", Level: "causal", Gossip: Amnesiac, Workload: "remove", Check: "causal"},
		{Name: "last-arrival", About: "updates replace newer versions", Level: "eventual", Gossip: LastArrival, Workload: "register", Check: "eventual"},
		{Name: "wandering", About: "the reads of a connection are served by any replica", Level: "eventual", Gossip: Wandering, Workload: "register", Check: "eventual"},
		{Name: "blind-cas-eventual", About: "cas does not compare, and two succeed", Level: "eventual", Gossip: CarelessCAS, Workload: "cas", Check: "one winner"},
		{Name: "twice-eventual", About: "some increments are executed twice", Level: "eventual", Gossip: Twofold, Workload: "incr", Check: "counter"},
		{Name: "undone", About: "conditional commands undo concurrent sets and deletes", Level: "eventual", Gossip: Undoing, Workload: "burst", Check: "some order"},
		{Name: "revived", About: "a touch brings a deleted item back", Level: "causal", Gossip: Undoing, Workload: "burst", Check: "not revived"},
		{Name: "no-level", About: "reads that ask for linearizable are sequential", Level: "sequential", Log: Lagging, Read: NoLevel, Workload: "levels", Check: "reads as asked"},
		{Name: "no-level-eventual", About: "reads that ask for linearizable are eventual", Level: "eventual", Gossip: AnyOrder, Read: NoLevel, Workload: "levels", Check: "reads as asked"},
		{Name: "no-session", About: "reads that ask for sequential are eventual", Level: "linearizable", Read: NoSession, Workload: "levels", Check: "sequential"},
		{Name: "no-after", About: "reads ignore the version that they must have at least", Level: "linearizable", Read: NoAfter, Workload: "levels", Check: "reads as asked"},
		{Name: "frozen", About: "reads are older than their max-staleness", Level: "causal", Read: Frozen, Workload: "levels", Check: "reads as asked"},
		{Name: "rot", About: "one bit of a large value is flipped", Level: "eventual", Rot: true, Workload: "large", Check: "eventual"},
	}
}

// Honest returns a correct store for every level, with no more guarantees than that level has.
func Honest() []Defect {
	return []Defect{
		{Level: "linearizable"}, {Level: "sequential", Log: Lagging}, {Level: "causal"}, {Level: "eventual", Gossip: AnyOrder},
	}
}
