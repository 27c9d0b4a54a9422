package curve

import "math"

// Resource is what limits the items of a keyspace.
type Resource string

// The resources.
const (
	Memory  Resource = "memory"
	Disk    Resource = "disk"
	Servers Resource = "backend memory" // of memcached or Valkey
)

// Footprint describes the replicas of a keyspace on one controller. Its sizes are sums over those replicas, in bytes.
type Footprint struct {
	Shards int `json:"shards"` // of the keyspace, in the whole cluster
	Held   int `json:"held"`   // shards on this controller; if 0, the other fields are meaningless

	Policy   string   `json:"policy"`             // as in the setting eviction
	Resource Resource `json:"resource,omitempty"` // empty if no limit of attune counts the values
	Limit    int64    `json:"limit"`              // the configured limit of the resource; 0 means no limit
	Usable   int64    `json:"usable"`             // the part of Limit at which the replicas evict
	Used     int64    `json:"used"`               // of the resource
	Fixed    int64    `json:"fixed"`              // the part of Used that does not grow with the items
	Items    int64    `json:"items"`              // the memory of the items, as Access.Bytes counts it
	Evicting bool     `json:"evicting,omitempty"` // an item was evicted in the last minute
}

// capacity returns how many bytes of items the keyspace holds, each counted once, if all limits are multiplied by a
// factor. All shards grow alike until the fullest controller evicts. footprints is not empty.
func capacity(footprints []Footprint, factor float64) float64 {
	var allItems, allHeld float64
	growth, smallestShard := math.Inf(1), math.Inf(1)
	for _, r := range footprints {
		// Assume a few extra bytes of items, so that the ratio of items to used bytes is defined for an empty cache.
		assumed := float64(r.Usable)/100 + 1
		items := float64(r.Items) + assumed
		ownGrowth := (factor*float64(r.Usable) - float64(r.Fixed)) / (float64(r.Used-r.Fixed) + assumed)
		growth = min(growth, ownGrowth)
		smallestShard = min(smallestShard, items/float64(r.Held)*ownGrowth)
		allItems += items
		allHeld += float64(r.Held)
	}
	// Controllers measure at different moments. While the cache fills, that makes the mean too low.
	meanShard := max(allItems/allHeld*growth, smallestShard, 0)
	return meanShard * float64(footprints[0].Shards)
}
