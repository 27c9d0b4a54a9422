package status

// Change is an operator's change of the shards if Shards or Replicas is set, and else of the keyspace with Prefix.
type Change struct {
	Shards, Replicas int
	Prefix           string
	Options          []string
	Remove           bool
}

// Estimate is the cost of a [Change] that has not begun.
type Estimate struct {
	Items   int64 `json:"items"`   // in the cluster
	Evicted int64 `json:"evicted"` // about how many of them the change evicts
	// Unmatched has the servers of the client-hashing of the new shards that match no controller.
	Unmatched []string `json:"unmatched,omitempty"`
	// Partial is set if a controller has not sent its figures, or cannot list its keys.
	Partial bool `json:"partial,omitempty"`
	// Irreversible is set if the change gives the cluster a map that the previous release cannot read.
	Irreversible bool `json:"irreversible,omitempty"`
	// InPieces is set if the items do not fit twice, and move in pieces. After the first one, the change cannot be cancelled.
	InPieces bool `json:"in_pieces,omitempty"`
}

// MayEvict reports whether the change needs the operator's consent: it evicts more than 1 % of the items, or that cannot be ruled out.
func (e Estimate) MayEvict() bool { return 100*e.Evicted > e.Items || e.Partial }

// KeyspaceChange is the progress of a change of the table.
type KeyspaceChange struct {
	ID      uint64 `json:"id"`               // later changes have higher ids; 0 if there was no change
	Prefix  string `json:"prefix,omitempty"` // set while keys are copied
	Copied  int64  `json:"copied"`           // an item that changes is copied again
	Items   int64  `json:"items"`            // the items of the source keyspace, while keys are copied
	Skipped int64  `json:"skipped"`          // the items among them that were found to stay in the source
	Evicted int64  `json:"evicted"`          // the items that were evicted meanwhile
	Ended   bool   `json:"ended"`            // the change has ended, and all responding controllers know that
	Error   string `json:"error,omitempty"`  // why the table stays as it was
	Waits   string `json:"waits,omitempty"`  // why a change in pieces does not go on now
}

// Resharding is the progress of a change from one shard to several.
type Resharding struct {
	Items  int64  `json:"items"`  // the number of items to copy
	Copied int64  `json:"copied"` // an item that changes is copied again
	Ended  bool   `json:"ended"`
	Error  string `json:"error,omitempty"` // why the cluster keeps its one shard
	Waits  string `json:"waits,omitempty"` // see [KeyspaceChange]
	// Evicted is the number of items that were evicted meanwhile. It is set with Ended.
	Evicted int64 `json:"evicted"`
}
