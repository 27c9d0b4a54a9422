package status

import "time"

// Summary describes a controller to operators, and its peers as it knows them without asking. Figures are sums over the
// local shards, and counters include shards that have moved away.
type Summary struct {
	Level       string   `json:"level" stat:"level"`   // of the keyspace ""
	Shards      int      `json:"shards" stat:"shards"` // of the cluster
	Name        string   `json:"name" stat:"name"`
	Version     string   `json:"version" stat:"attune_version"`
	Cluster     string   `json:"cluster"`              // its id; empty without one
	Now         int64    `json:"now"`                  // unix milliseconds
	Uptime      int64    `json:"uptime" stat:"uptime"` // seconds
	Listen      []string `json:"listen"`               // the addresses without a namespace
	Admin       string   `json:"admin" stat:"admin"`
	Connections int64    `json:"connections"`
	Members     []Member `json:"members"` // this one included; none if it is alone
	// Unseen counts further members, whose names it does not know: it has not seen them since its start, or for a day.
	Unseen int `json:"unseen,omitempty" stat:"unseen_members,omitzero"`
	// QuorumRoundTrip is the round trip to enough peers for a majority, which each write takes if this controller leads. It
	// is 0 if it is not known.
	QuorumRoundTrip time.Duration `json:"quorum_round_trip,omitempty"`
	// ClockAhead is how far the wall clock is ahead of the median of all controllers'. It is 0 if that is not known.
	ClockAhead time.Duration `json:"clock_ahead,omitempty"`
	// Namespaces lists the addresses that have a namespace.
	Namespaces []Namespace `json:"namespaces,omitempty"`

	Condition
	Storage
	Routing

	Raft     *Raft     `json:"ordered,omitempty"` // nil without a Raft group
	Gossip   *Gossip   `json:"gossip,omitempty"`  // nil without a shard that gossips with peers
	Lag      Lag       `json:"-"`
	OldFleet *OldFleet `json:"old_fleet,omitempty"` // nil without warm-from
}

// Namespace is an address for clients whose keys are stored behind Name and a colon.
type Namespace struct {
	Name   string `json:"name"`
	Listen string `json:"listen"`
}

// Condition is what is wrong with a controller. A text is empty if there is no such problem.
type Condition struct {
	Health      string `json:"health"`                 // why it is not ready
	HealthSince int64  `json:"health_since"`           // unix milliseconds; 0 if it is not known
	Starting    bool   `json:"starting,omitempty"`     // it has not served clients yet
	ServersDown bool   `json:"servers_down,omitempty"` // it is not ready because the servers of all controllers are down
	Isolated    bool   `json:"isolated,omitempty"`     // it has disconnected from its peers because of its disk
	Unserved    string `json:"unserved,omitempty"`     // why commands for some shards fail here

	Unprotected    string `json:"unprotected,omitempty" stat:"unprotected,omitzero"` // ports that accept plain text from other machines
	WritesRefused  string `json:"writes_refused,omitempty" stat:"writes_refused,omitzero"`
	DiskSlow       string `json:"disk_slow,omitempty" stat:"disk_slow,omitzero"`
	OtherCluster   string `json:"other_cluster,omitempty" stat:"other_cluster,omitzero"`
	SettingsDiffer string `json:"settings_differ,omitempty" stat:"settings_differ,omitzero"`
	MemoryWarning  string `json:"memory_warning,omitempty" stat:"memory_warning,omitzero"`   // why the settings cannot fit the container
	CopiesWarning  string `json:"copies_warning,omitempty" stat:"copies_warning,omitzero"`   // why the servers keep fewer copies than it seems
	RecentlyFailed uint64 `json:"recently_failed,omitempty" stat:"recently_failed,omitzero"` // commands, in the time of the newest sample

	FullKeyspaces []string `json:"full_keyspaces,omitempty"` // those without eviction that have a full replica here
	Faults        []Fault  `json:"faults,omitempty"`
}

// Fault is a fault that an operator has injected.
type Fault struct {
	ID   int    `json:"id"`
	Text string `json:"text"`
}

// Storage describes the items of a controller, and where they are. Sizes are bytes, and a limit of 0 means none.
type Storage struct {
	Backend     string `json:"backend"`
	MemoryLimit int64  `json:"memory_limit"`
	Open        bool   `json:"-"` // a shard is open; until then the rest is zero

	Items           int64  `json:"items"`
	MemoryUsed      int64  `json:"memory_used" stat:"item_memory_bytes"`
	IndexUsed       int64  `json:"index_used"`                                      // a part of MemoryUsed
	BackendUsed     int64  `json:"backend_used" stat:"item_backend_bytes,omitzero"` // only in a backend with a capacity
	BackendCapacity int64  `json:"backend_capacity"`
	Spilled         int64  `json:"spilled"`                                                   // what does not fit the Buffers
	UnusedStay      Millis `json:"unused_stay,omitempty" stat:"unused_item_stay_ms,omitzero"` // of an item in a full cache
	Prefixes        int64  `json:"flushed_prefixes" stat:"flushed_prefixes"`                  // whose items are still being removed

	Evicted int64 `json:"evicted"`
	Expired int64 `json:"expired"`
	Missing int64 `json:"backend_missing" stat:"backend_missing"` // reads of values that the backend had lost
	Stale   int64 `json:"backend_stale" stat:"backend_stale"`     // reads of values that it had in another version

	FillPending  bool      `json:"fill_pending"` // the backend lacks values, or is being checked
	Buffers      []Buffer  `json:"buffers"`
	BackendStats []Stat    `json:"backend_stats"`
	Stores       []Store   `json:"stores"`
	External     *External `json:"external,omitempty"` // nil if all backends are embedded
	Repairs      *Repairs  `json:"repairs,omitempty"`  // likewise, and nil without peers
	Disks        []Disk    `json:"disks"`
	DiskFull     bool      `json:"disk_full,omitempty"` // one of them lacks space or inodes, or a quota is used up
}

// External has the figures of backends outside the process, and of the cache for their hot values.
type External struct {
	Damages    int64 `json:"damages"`   // files that were dropped with their values
	Unrenewed  int64 `json:"unrenewed"` // longer TTLs that were never sent to cache servers
	HotBytes   int64 `json:"hot_bytes" stat:"hot_bytes"`
	HotHits    int64 `json:"hot_hits" stat:"hot_hits"`
	HotMisses  int64 `json:"hot_misses" stat:"hot_misses"`
	HotEvicted int64 `json:"hot_evictions" stat:"hot_evictions"`
}

// Buffer is memory that memory-limit does not count.
type Buffer struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
	Limit int64  `json:"limit"` // 0 means no limit
}

// Stat is a counter of the backend.
type Stat struct {
	Name  string `json:"name"`
	Value int64  `json:"value"`
}

// Disk is a directory that the controller writes to.
type Disk struct {
	Dir     string `json:"dir"`
	Free    uint64 `json:"free"` // bytes
	Total   uint64 `json:"total"`
	Reserve uint64 `json:"reserve"` // writes are rejected while Free is below this
}

// Store is a server of the backend.
type Store struct {
	Server string `json:"server"`
	Down   bool   `json:"down"`
	Errors int64  `json:"errors"`
	P50    Figure `json:"p50"` // milliseconds, of the last sample
	P99    Figure `json:"p99"`
	Mean   int64  `json:"mean"` // microseconds, since the start
	// Calls[i] counts the calls that took less than 2^i microseconds. Took is the time of all.
	Calls []uint64      `json:"-"`
	Took  time.Duration `json:"-"`
}

// Brief returns the part of s that a [Room] has.
func (s Store) Brief() Server { return Server{s.Server, s.Down, s.Errors, s.Mean} }

// Routing describes the keyspaces and shards as far as a controller knows them without asking.
type Routing struct {
	Keyspaces     []LocalKeyspace `json:"keyspaces"` // without a map, one has all keys
	FallbackReads uint64          `json:"fallback_reads,omitempty" stat:"fallback_reads,omitzero"`
	// The keys that were read at linearizable while read-lease was set: by a lease, and after a round.
	LeasedReads   uint64 `json:"leased_reads,omitempty" stat:"leased_reads,omitzero"`
	UnleasedReads uint64 `json:"unleased_reads,omitempty" stat:"unleased_reads,omitzero"`
	Sharded       bool   `json:"sharded,omitempty"`       // it has a map of shards, or waits for one
	ReplaceAfter  Millis `json:"replace_after,omitempty"` // the setting, if Sharded
	Map           *Map   `json:"map,omitempty"`
}

// Map sums up the map of shards that a controller uses.
type Map struct {
	Version    uint64 `json:"version"` // of its table of keyspaces
	NoHashTags bool   `json:"no_hash_tags,omitempty"`
	// Live counts the shards by how many of their copies are on live controllers.
	Live map[Coverage]int `json:"live"`
	// Commands counts the commands of clients, one for each key, and Forwarded those that were sent to a peer.
	Commands  uint64 `json:"commands" stat:"routed_commands"`
	Forwarded uint64 `json:"forwarded" stat:"forwarded_commands"`
}

// LocalKeyspace is the part of a keyspace that one controller has.
type LocalKeyspace struct {
	Prefix    string `json:"prefix"`
	Level     string `json:"level"`
	Setting   string `json:"setting"` // in the syntax of the setting keyspaces
	Items     int64  `json:"items"`
	Memory    int64  `json:"memory"`   // bytes
	Fallback  int    `json:"fallback"` // replicas that have no quorum, and may serve reads all the same
	Migrating bool   `json:"migrating"`
	Age       Span   `json:"age"` // of the oldest replica; known only with max-staleness or a fallback

	Evicted int64 `json:"evicted,omitempty"` // by the shards that are here now
}

// OldFleet counts the reads from the servers of warm-from, by their results.
type OldFleet struct {
	Found   int64 `json:"found" stat:"old_fleet_found"`
	Missing int64 `json:"missing" stat:"old_fleet_missing"`
	Failed  int64 `json:"failed" stat:"old_fleet_failed"`
	Kept    int64 `json:"kept" stat:"old_fleet_kept"`
	// Passes is set until the takeover, and Passed counts the commands that the old servers have executed until then.
	Passes bool  `json:"passes,omitempty" stat:"old_fleet_passes,omitzero"`
	Passed int64 `json:"passed,omitempty" stat:"old_fleet_passed,omitzero"`
	// GivenUp has the addresses of the servers that the controller does not use any more, separated by commas.
	GivenUp string `json:"given_up,omitempty" stat:"old_fleet_given_up,omitzero"`
	// Warnings reach operators as troubles.
	Warnings []string `json:"-"`
}
