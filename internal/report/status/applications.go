package status

import (
	"slices"
	"time"

	"github.com/attunekv/attune/internal/report/usage"
)

// MaxProxies limits the proxies that a controller remembers, and those in a list. So many fit into [MaxEncoded].
const MaxProxies = 3000

// ProxyID identifies a port of a proxy, and one login at that port. Only the Source is the proxy's own claim.
type ProxyID struct {
	// Application is the namespace of the login. Without one, it is user/NAME, or else (anonymous).
	Application string `json:"application"`
	User        string `json:"user,omitempty"`
	Address     string `json:"address"` // the host from which the reports come; empty for a unix socket
	usage.Source
}

// ProxyState is what the last report of a proxy has said of it.
type ProxyState struct {
	Version string    `json:"version"`
	Issued  time.Time `json:"login_issued,omitzero"` // when the password of an application was issued
	Age     Millis    `json:"report_age_ms"`
	Owed    uint64    `json:"owed"` // the old values that it has yet to remove
}

// Reported is what a proxy has reported to one controller.
type Reported struct {
	ProxyID
	ProxyState
	// Recent is the sum of its recent reports, and Interval the time that these cover. Both are zero if there are none.
	Recent   usage.Counts `json:"recent"`
	Interval Millis       `json:"interval_ms"`
}

// NamespaceMemory has the memory of the items that some namespaces have in the replicas of one controller.
type NamespaceMemory struct {
	Shards  int                      `json:"shards"`   // of the whole cluster
	ByShard map[int]map[string]int64 `json:"by_shard"` // bytes by the name of the namespace, for each local shard
}

// Applications is the table of a cluster's applications and their proxies. Only operators may read it.
type Applications struct {
	Applications []Application `json:"applications"` // sorted by name
	// Proxies are sorted by application and machine. Of more than MaxProxies, it has those with the most failures and debts.
	Proxies  []Proxy `json:"proxies"`
	Unlisted int     `json:"unlisted_proxies,omitempty"`
}

// Application sums the proxies of an application that have reported recently.
type Application struct {
	Name    string `json:"name"`
	Proxies int    `json:"proxies"`
	Load
	Owed   uint64 `json:"owed"`
	Memory *int64 `json:"memory_bytes"` // an estimate, in which each item counts once; nil if it is not known
}

// Proxy is a row of attune show proxies.
type Proxy struct {
	ProxyID
	ProxyState
	Load
}

// Load describes the commands in the recent reports. A figure is nil if there was no command of its kind.
type Load struct {
	Commands    float64  `json:"commands_per_second"`
	Failed      uint64   `json:"failed"`
	HitRatio    *float64 `json:"hit_ratio"`
	CachedRatio *float64 `json:"cached_ratio"` // the share of the keys read that the proxy's cache has answered
	P99         *float64 `json:"p99_seconds"`
}

// HideApplications removes the troubles that name users, applications and their machines.
func (c *Cluster) HideApplications() {
	c.Troubles = slices.DeleteFunc(c.Troubles, func(t Trouble) bool { return t.Kind == LoginsFail || t.Kind == ApplicationFails })
}
