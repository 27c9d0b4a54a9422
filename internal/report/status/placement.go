package status

// Placement describes which controllers hold which shard.
type Placement struct {
	Epoch       uint64           `json:"epoch"` // grows by one with each change of the shard map
	Replicas    int              `json:"replicas"`
	Shards      []ShardPlacement `json:"shards"`
	Controllers []ControllerLoad `json:"controllers"`
	Keyspaces   Keyspaces        `json:"keyspaces"`
	Advice      string           `json:"advice,omitempty"` // see [Report.Advice]
	Fit         *Fit             `json:"fit,omitempty"`    // only on request
}

// ShardPlacement describes one shard and its replicas.
type ShardPlacement struct {
	Shard    int       `json:"shard"`    // from 1
	Keyspace string    `json:"keyspace"` // its prefix
	Leader   string    `json:"leader,omitempty"`
	Items    int64     `json:"items"`
	Bytes    int64     `json:"bytes"`
	Replicas []Replica `json:"replicas"`
	// Copies counts the replicas that serve, and Wanted how many should. Package health sets these three.
	Copies   int      `json:"copies"`
	Wanted   int      `json:"wanted"`
	Coverage Coverage `json:"coverage"`
	// NoRoom is set if the shard needs another replica, which fits on no controller, as its keyspace does not evict.
	NoRoom bool `json:"no_room,omitempty"`
	// OpenTo names the controllers that may get a replica which the shard lacks, and for which none has been chosen yet.
	OpenTo []string `json:"open_to,omitempty"`
	// With client-hashing, Server is the address to which clients send the keys of the shard, and Home is the
	// controller at that address, if any.
	Server string `json:"server,omitempty"`
	Home   string `json:"home,omitempty"`
}

// Coverage says how many of its wanted copies a shard has.
type Coverage string

// The coverages.
const (
	AllCopies  Coverage = "all"
	SomeCopies Coverage = "some"
	NoCopy     Coverage = "none"
)

// Replica is a copy of a shard.
type Replica struct {
	Controller string    `json:"controller"`
	State      CopyState `json:"state"`
	Items      int64     `json:"items"`
	Bytes      int64     `json:"bytes"`
}

// CopyState is the state of a [Replica].
type CopyState string

// The states of a copy.
const (
	CopyServing     CopyState = "serving"
	CopyFilling     CopyState = "filling" // a state transfer is in progress
	CopyLeaving     CopyState = "leaving" // it is being replaced
	CopyFailing     CopyState = "failing" // usually for lack of a quorum
	CopyUnreachable CopyState = "unreachable"
)

// ControllerLoad sums up the replicas of one controller.
type ControllerLoad struct {
	Controller string `json:"controller"`
	Zone       string `json:"zone,omitempty"`
	Replicas   int    `json:"replicas"`
	Leads      int    `json:"leads"`
	Bytes      int64  `json:"bytes"`
	// Commands counts the commands of the controller's clients since its start, one for each key. Forwarded counts the
	// commands among them that were forwarded to a peer.
	Commands  uint64 `json:"commands"`
	Forwarded uint64 `json:"forwarded"`
}

// Keyspaces is the keyspace table of a cluster.
type Keyspaces struct {
	Version uint64         `json:"version"`
	Setting string         `json:"setting"` // the table with all options, in the syntax of the setting keyspaces
	All     []Keyspace     `json:"all"`     // the longest prefix first
	Last    KeyspaceChange `json:"last_change"`
}

// Keyspace describes one keyspace: its settings, its size and its health.
type Keyspace struct {
	Prefix   string `json:"prefix"`
	Level    string `json:"level"`
	Backend  string `json:"backend,omitempty"`
	Shards   int    `json:"shards"`
	Replicas int    `json:"replicas"`
	Memory   int    `json:"memory"` // percent of memory-limit
	Items    int64  `json:"items"`
	Bytes    int64  `json:"bytes"`
	Failing  bool   `json:"failing"`  // a shard has no replica that serves its level
	Fallback bool   `json:"fallback"` // a replica has no quorum, and serves reads all the same
	// Full is the percentage that it uses of the room that it can get, in the resource where that is highest.
	Full int64 `json:"full"`
	// Bound is the percentage of its cache servers that a keyspace without eviction may take; 0 for any other.
	Bound int `json:"bound,omitempty"`
	// Holders is the number of controllers that have a replica of one of its shards.
	Holders int `json:"holders"`
	// ClientHashing is the URL of the option client-hashing, if it is set.
	ClientHashing string `json:"client_hashing,omitempty"`
}

// Fit reports which known hashing best explains at which controllers a sample of keys has arrived.
type Fit struct {
	Keys    int     `json:"keys"`              // the number of keys in the sample
	Hashing string  `json:"hashing,omitempty"` // as a value of client-hashing; empty if none fits
	Share   float64 `json:"share"`             // the fraction of the keys that the best hashing explains, 0 to 1
	Summary string  `json:"summary"`           // for people
}

// Shards sums up a [Placement].
type Shards struct {
	All         int    `json:"all" stat:"shards"`
	Unavailable int    `json:"unavailable" stat:"shards_unavailable"`               // shards of which no copy serves
	Short       int    `json:"short" stat:"shards_short"`                           // shards that are served, by fewer copies than they should have
	Single      int    `json:"single" stat:"shards_single"`                         // those of Short that have only one copy
	Filling     int    `json:"filling" stat:"shards_filling"`                       // those of Short for which another copy is being filled
	Waiting     int    `json:"waiting" stat:"shards_waiting"`                       // those of Short that have a copy on an unreachable controller
	NoRoom      int    `json:"no_room" stat:"shards_no_room"`                       // those of Short whose missing copy fits on no controller
	Wanted      int    `json:"wanted" stat:"replicas"`                              // the most copies that any shard should have
	Advice      string `json:"advice" stat:"advice,omitzero"`                       // see [Report.Advice]
	Fullness    string `json:"fullness" stat:"keyspaces_percent_full"`              // lists each keyspace with its [Keyspace.Full]
	ChangeWaits string `json:"change_waits,omitempty" stat:"change_waits,omitzero"` // see [KeyspaceChange.Waits]
}
