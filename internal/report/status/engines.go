package status

import "time"

// Raft describes the Raft groups of a controller. The first fields concern the only shard, or else the metadata group.
// The others are sums over all groups. Package consistency explains the figures of engines.
type Raft struct {
	Role       string `json:"role" stat:"role"`     // leader, follower, candidate or learner
	Leader     string `json:"leader" stat:"leader"` // empty if none is known
	Term       uint64 `json:"term" stat:"term"`
	Commit     uint64 `json:"commit" stat:"commit_index"`
	Applied    uint64 `json:"applied" stat:"applied_index"`
	Last       uint64 `json:"last" stat:"last_index"`
	Voters     int    `json:"voters" stat:"voters"`
	Changes    uint64 `json:"leader_changes" stat:"leader_changes"`
	Leaderless Millis `json:"leaderless" stat:"leaderless_ms"`

	LogBytes   int64  `json:"log_bytes" stat:"log_bytes"`
	Pending    int    `json:"pending" stat:"pending"`
	Completed  uint64 `json:"completed" stat:"completed"`
	Proposals  uint64 `json:"proposals" stat:"proposals"`
	Records    uint64 `json:"records" stat:"records"`
	Forwards   uint64 `json:"forwards" stat:"forwards"`
	Rounds     uint64 `json:"read_rounds" stat:"read_rounds"`
	Unanchored uint64 `json:"unanchored_sessions" stat:"unanchored_sessions"`
	Refused    uint64 `json:"refused" stat:"refused_changes"`

	ReceiptBytes int64  `json:"receipt_bytes" stat:"receipt_bytes"`
	Replayed     uint64 `json:"replayed_writes" stat:"replayed_writes"`

	// FarBehind names the voters that lack entries which are seconds old, in any group that is led here.
	FarBehind []string `json:"-"`
	// Lags has, by the name of a member, the most log entries that it lacks in any group that is led here.
	Lags map[string]int64 `json:"-"`
}

// Gossip sums up the local shards at the levels causal and eventual.
type Gossip struct {
	Origin  string `json:"origin,omitempty" stat:"origin,omitzero"` // the id of the only shard's replica
	Peers   []Peer `json:"peers"`                                   // of two with one name, the live one is first
	Skew    Millis `json:"skew" stat:"clock_skew_ms"`
	MaxSkew Millis `json:"max_skew"` // the setting

	FarBehind bool `json:"-"` // some shard lacks changes that a peer has had for seconds

	Changes    uint64 `json:"changes" stat:"changes"`
	RingBytes  int    `json:"ring_bytes" stat:"ring_bytes"`
	Held       int    `json:"held_back" stat:"held_back"`
	HeldBytes  int    `json:"held_back_bytes" stat:"held_back_bytes"`
	Waiting    int    `json:"waiting_for_acks" stat:"waiting_for_acks"`
	Received   uint64 `json:"changes_received" stat:"changes_received"`
	Applied    uint64 `json:"changes_applied" stat:"changes_applied"`
	Duplicates uint64 `json:"changes_duplicate" stat:"changes_duplicate"`
	HeldBack   uint64 `json:"changes_held_back"`
	Overflowed uint64 `json:"changes_dropped" stat:"changes_dropped"`
	TooFar     uint64 `json:"too_far_ahead" stat:"changes_too_far_ahead"`
	Resent     uint64 `json:"resends" stat:"resends"`

	Reconciles   uint64 `json:"reconciles" stat:"reconciles"`
	Differing    uint64 `json:"differing" stat:"reconcile_differing"`
	Repaired     uint64 `json:"reconcile_repaired" stat:"reconcile_repaired"`
	ReconcileIn  uint64 `json:"reconcile_in"`
	ReconcileOut uint64 `json:"reconcile_out"`

	Tombstones  int       `json:"tombstones" stat:"tombstones"`
	Collected   time.Time `json:"collected_to,omitzero"`
	Waits       string    `json:"waits" stat:"collection_waits,omitzero"`
	Collections uint64    `json:"cuts" stat:"cuts"`
	Forgotten   uint64    `json:"collected" stat:"collected"`
	Expelled    uint64    `json:"expelled" stat:"expelled"`

	Forwarded uint64 `json:"forwarded" stat:"forwarded"`
	Served    uint64 `json:"forwarded_here" stat:"forwarded_here"`
	Refused   uint64 `json:"forwards_refused" stat:"forwards_refused"`
	Unknown   uint64 `json:"forwards_unknown" stat:"forwards_unknown"`
}

// Peer is a controller with which some local shard gossips.
type Peer struct {
	Name  string `json:"name"`
	Alive bool   `json:"alive"`
	Comparison
}

// Lag is the largest replication lag in any local shard with keys of clients. A figure that no shard has is [None].
type Lag struct {
	Behind    Figure // log entries or changes that are missing here
	Ahead     Figure // those that some member lacks
	Differing Figure // live members that differ in any shard
}

// Repairs is the status of the write-behind queue, of read repair and of backfill.
type Repairs struct {
	Waiting  int64 `json:"waiting" stat:"store_waiting_bytes"` // in the write-behind queue
	Behind   bool  `json:"behind"`                             // the queue slows writes down
	NotTaken int64 `json:"not_taken" stat:"store_not_taken"`
	Asked    int64 `json:"asked" stat:"store_asked_others"`
	Repaired int64 `json:"repaired" stat:"store_repaired"`
	Evicted  int64 `json:"evicted" stat:"store_evicted"`

	FillFrom string `json:"fill_from" stat:"fill_from"` // empty if no backfill is in progress
	Looked   int64  `json:"fill_looked" stat:"fill_looked"`
	Of       int64  `json:"fill_of" stat:"fill_of"`
	Lacking  int64  `json:"fill_lacking" stat:"fill_lacking"`
	Filled   int64  `json:"filled" stat:"fill_fetched"`
	Passes   int64  `json:"fill_passes" stat:"fill_passes"`
	Blocked  string `json:"fill_blocked" stat:"fill_blocked,omitzero"` // why no backfill can run
	Unlisted bool   `json:"fill_no_stats"`                             // the reason is that the servers cannot list their keys
}
