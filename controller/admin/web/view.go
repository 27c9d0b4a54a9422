package web

// View is the response to /api/node: the status of this controller, and of peers as it knows them.
type View struct {
	Name        string   `json:"name"`
	Version     string   `json:"version"`
	Level       string   `json:"level"`
	Cluster     string   `json:"cluster"`      // its id; empty without one
	Health      string   `json:"health"`       // why the level is not served; empty if it is
	HealthSince int64    `json:"health_since"` // unix milliseconds; 0: not known
	Now         int64    `json:"now"`          // unix milliseconds
	Uptime      int64    `json:"uptime"`       // seconds
	Listen      []string `json:"listen"`
	Unprotected string   `json:"unprotected,omitempty"` // ports that accept plain text from other machines
	Connections int64    `json:"connections"`
	Members     []Member `json:"members"` // this one included; none if it is alone
	Ordered     *Ordered `json:"ordered,omitempty"`
	Gossip      *Gossip  `json:"gossip,omitempty"`

	// These two are set only with several shards. Unserved is why commands for some shards fail on this controller,
	// if they do. ReplaceAfter is the setting replace-after, in milliseconds.
	Unserved     string `json:"unserved,omitempty"`
	ReplaceAfter int64  `json:"replace_after,omitempty"`

	Items           int64    `json:"items"`
	MemoryUsed      int64    `json:"memory_used"` // bytes
	MemoryWarning   string   `json:"memory_warning,omitempty"`
	MemoryLimit     int64    `json:"memory_limit"`     // bytes; 0 means no limit
	BackendUsed     int64    `json:"backend_used"`     // bytes that the items take in a backend with a capacity
	BackendCapacity int64    `json:"backend_capacity"` // bytes at which items are evicted; 0 means no limit
	FillPending     bool     `json:"fill_pending"`     // the backend lacks values, or is being checked
	Buffers         []Buffer `json:"buffers"`
	Evicted         uint64   `json:"evicted"`
	UnusedStay      int64    `json:"unused_stay,omitempty"` // milliseconds that an unused item stays in a full cache
	Backend         string   `json:"backend"`
	CopiesWarning   string   `json:"copies_warning,omitempty"`
	BackendStats    []Stat   `json:"backend_stats"`
	Stores          []Store  `json:"stores"` // servers of the backend
	Repairs         *Repairs `json:"repairs,omitempty"`
	Disks           []Disk   `json:"disks"`

	SampledAt []int64             `json:"sampled_at"` // unix milliseconds, oldest first
	Samples   map[string][]Figure `json:"samples"`    // see figureNames; null is None
	Events    []Event             `json:"events"`     // newest first
}

// Ordered is the status of the Raft group; with shards, of the metadata group.
type Ordered struct {
	Role       string `json:"role"`
	Leader     string `json:"leader"` // empty if none is known
	Term       uint64 `json:"term"`
	Commit     uint64 `json:"commit"`
	Applied    uint64 `json:"applied"`
	Voters     int    `json:"voters"`
	Pending    int    `json:"pending"`
	Leaderless int64  `json:"leaderless"` // milliseconds
	Refused    uint64 `json:"refused"`    // changes that did not apply
}

// Gossip is the status of replication at the levels causal and eventual.
type Gossip struct {
	Skew       int64  `json:"skew"` // milliseconds
	Tombstones int    `json:"tombstones"`
	Waits      string `json:"waits"` // why tombstones are not collected; empty if they are
	HeldBack   int    `json:"held_back"`
	Reconciles uint64 `json:"reconciles"`
	Differing  uint64 `json:"differing"` // keys, in the last reconciliation
	TooFar     uint64 `json:"too_far_ahead"`
}

// Stat is a counter of the backend.
type Stat struct {
	Name  string `json:"name"`
	Value int64  `json:"value"`
}

// Store is a server of the backend.
type Store struct {
	Server string `json:"server"`
	Down   bool   `json:"down"`
	Errors int64  `json:"errors"`
	P50    Figure `json:"p50"` // milliseconds, of the last sample
	P99    Figure `json:"p99"`
}

// Repairs is the status of the write-behind queue, of read repair and of backfill.
type Repairs struct {
	Waiting  int64  `json:"waiting"` // bytes in the write-behind queue
	NotTaken int64  `json:"not_taken"`
	Asked    int64  `json:"asked"`
	Repaired int64  `json:"repaired"`
	FillFrom string `json:"fill_from"` // empty if no backfill is in progress
	Looked   int64  `json:"fill_looked"`
	Of       int64  `json:"fill_of"`
	Lacking  int64  `json:"fill_lacking"`
	Filled   int64  `json:"filled"`
	Blocked  string `json:"fill_blocked"`  // why no backfill can run; empty if one can
	NoStats  bool   `json:"fill_no_stats"` // Blocked is due to a proxy without statistics
}

// Disk is a directory that the controller writes to.
type Disk struct {
	Dir     string `json:"dir"`
	Free    uint64 `json:"free"` // bytes
	Total   uint64 `json:"total"`
	Reserve uint64 `json:"reserve"` // writes are rejected while Free is below this
}

// Member is the status of a member as this controller knows it.
type Member struct {
	Name   string `json:"name"`
	State  string `json:"state"`
	Role   string `json:"role"`
	Listen string `json:"listen"`
	// ListenAlso is a second address for clients: with TLS if Listen has none, or without.
	ListenAlso string `json:"listen_also,omitempty"`
	Admin      string `json:"admin"`
	Lag        string `json:"lag"`
	Version    string `json:"version,omitempty"` // of its program, if it announces one
	// Behind and Offset are known at the levels causal and eventual: how many changes the member
	// has and this controller lacks, and how far its clock is ahead.
	Behind string `json:"behind"`
	Offset string `json:"offset"`
	// Since is when this controller first saw that state, in unix milliseconds; 0: not
	// known.
	Since int64 `json:"since,omitempty"`
}

// Buffer is memory that memory-limit does not count.
type Buffer struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
	Limit int64  `json:"limit"` // 0 means no limit
}
