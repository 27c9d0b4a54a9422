package admin

import (
	"context"
	"crypto/tls"
	"net/http"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/budget"
	"github.com/attunekv/attune/internal/diskspace"
	"github.com/attunekv/attune/internal/health"
	"github.com/attunekv/attune/internal/network"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// Options holds the properties of a controller that do not change while it runs.
type Options struct {
	Name, Version string
	Level         consistency.Level
	Address       string   // the admin address, as configured
	Hosts         []string // further host names under which the admin address is reached
	Listen        []string // the client addresses, as configured
	Alone         bool     // the controller has no cluster, and opens no peer port
	Pprof         bool     // serve /debug/pprof
	EnableFaults  bool     // let /fault inject faults

	Budget *budget.Budget // nil selects a default budget

	Log      *zap.Logger
	LogLevel *zap.AtomicLevel // nil: /loglevel is not served
	Events   *web.Events      // the recent lines of Log

	// PeerTLS returns the TLS configuration for requests to the admin address of a peer; nil: this controller has no CA
	// certificates to verify peers with.
	PeerTLS func(name, host string) (*tls.Config, error)
	// RequireTLS forbids requests to peers in plain text.
	RequireTLS bool
	// Net carries the plain-text requests to peers; nil means the network of the operating system.
	Net network.Network
	// ReplaceAfter is how long a controller may be absent before its replicas are rebuilt on peers.
	ReplaceAfter time.Duration
	// MaxConns bounds the connections to the admin address; 0 is no limit.
	MaxConns int
	// MaxTrace bounds the commands of a request to /trace, in bytes.
	MaxTrace int64
	// Internal reports whether an item is internal to the controllers; snapshots omit it.
	Internal func(key []byte) bool
	// Top responds to /top; nil: it is not served.
	Top http.Handler
	// Verdict judges the whole cluster, and FullKeyspaces names the keyspaces that reject writes here for lack of room.
	// Both may be nil.
	Verdict       func() health.Verdict
	FullKeyspaces func() []string
}

// Controller is what this package needs of the controller that it shows and operates.
type Controller interface {
	// Settings returns the settings in use.
	Settings() Settings
	// Ready returns why the level is not served; nil if it is.
	Ready() error
	// Serving reports whether the start is complete and no stop has begun.
	Serving() bool
	// Cluster returns nil until the peer port is open, and always if the controller is alone.
	Cluster() *cluster.Cluster
	// Shards returns the local shards, or nil until there are engines. The shards are closed after the Server.
	Shards() []Shard
	// Route sets the hash of key. It returns the local replica of the key's shard, or nil if there is none; the number
	// of that shard, from 1; and the total number of shards.
	Route(key *attune.Key) (sh *Shard, number, of int)
	// Sharding returns nil while the cluster has one shard.
	Sharding() Sharding
	// Reshard begins to divide a cluster that has no Sharding into shards. In a cluster with Sharding, it changes the
	// number of replicas, unless replicas is 0.
	Reshard(ctx context.Context, shards, replicas int) error
	// Estimate returns what a change would evict, or why it would be refused. It changes nothing.
	Estimate(ctx context.Context, q Change) (Estimate, error)
	// Resharding returns the progress of the last resharding that this controller has coordinated, or nil.
	Resharding() *Resharding
	// AbandonResharding ends a resharding that waits for lost controllers, and reports whether there was one.
	AbandonResharding() bool
	// DiskSpace returns the monitor of free disk space, or nil if the controller writes to no disk.
	DiskSpace() *diskspace.Watch
	// Counts returns the counters of client commands.
	Counts() Counts
	// Collect adds the metrics of clients and of everything else that only the controller knows.
	Collect(*Scrape)
	// Execute executes memcache commands as if a client had sent them on a connection. It returns the replies and the
	// Trace, which the caller must end.
	Execute(commands []byte) (reply string, t *attune.Trace, err error)
	// Leave removes the controller from its cluster permanently, and stops it.
	Leave()
}

// Shard is an engine with its replica and backend.
type Shard struct {
	Number  int // from 1 in a cluster with Sharding
	Engine  consistency.Engine
	Replica *replica.Replica
	Backend kvadapter.Backend
	// Common is set only for the metadata group, which is the first of several shards and holds only internal items.
	Common *Common
}

// Common is what the shards of a controller have in common.
type Common struct {
	Past     replica.Stats     // counters of the replicas that have moved away
	External bool              // a backend is outside this process
	Fleets   []kvadapter.Fleet // the backends that have servers
}

// Sharding is a cluster with several shards, which are numbered from 1.
type Sharding interface {
	// Numbers returns the numbers of the shards that have keys, in ascending order.
	Numbers() []int
	// Unserved returns an error if the commands for some shards fail here. It asks no peer.
	Unserved() error
	// Number returns the shard number of a key.
	Number(key []byte) int
	// Keyspace returns the keyspace of a key; nil until the shard map is loaded.
	Keyspace(key []byte) *keyspace.Keyspace
	// SetKeyspace adds or changes a keyspace. RemoveKeyspace removes one, and gives its keys to the keyspace with the
	// next shorter prefix. Both return the id of a [KeyspaceChange], which may still be in progress.
	SetKeyspace(ctx context.Context, prefix string, options []string) (id uint64, err error)
	RemoveKeyspace(ctx context.Context, prefix string) (id uint64, err error)
	// CancelMigration aborts the change that is in progress, and leaves the keyspaces as they were.
	CancelMigration(ctx context.Context) error
	// Local returns the replica of a shard that clients use here, or nil.
	Local(shard int) *Shard
	// Holders returns the ids of the controllers that may have a replica, the best first.
	Holders(shard int) []uint64
	// Placement asks the controllers which shards they hold.
	Placement(ctx context.Context) (*Placement, error)
	// Recover drops the unresponsive replicas of groups that have no quorum without them, and returns
	// its actions as lines of text.
	Recover(ctx context.Context) (string, error)
}

// backends returns the backends that store client values.
func backends(shards []Shard) (all []kvadapter.Backend) {
	for _, sh := range shards {
		if sh.Common == nil {
			all = append(all, sh.Backend)
			continue
		}
		for _, fleet := range sh.Common.Fleets {
			all = append(all, fleet)
		}
	}
	return all
}

// remote reports whether the backend is outside this process.
func (sh *Shard) remote() bool {
	if sh.Common != nil {
		return sh.Common.External
	}
	return !sh.Replica.Immediate()
}

// Settings are the current settings that this package needs.
type Settings struct {
	TokenFile     string // required for changes, keys and values; empty: no authentication
	ReadTokenFile string // required for all other requests; the token in TokenFile is accepted too
	Backend       string
	MemoryLimit   int64
	MemoryWarning string // why the settings cannot fit the container; empty if they can
	CopiesWarning string // why the backend servers keep fewer copies than they seem to; usually empty
	MaxSkew       time.Duration
	OpTimeout     time.Duration
	Unprotected   string // ports that accept plain text from other machines
	All           []Setting
}
