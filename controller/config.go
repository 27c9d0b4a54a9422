package controller

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"runtime"
	"strings"
	"time"
	"unicode"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/oldfleet"
	"github.com/attunekv/attune/internal/tlsfiles"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// wireVersion is the response to `version`: three bare numbers, which libmemcached and node
// memcached require. It is the memcached release whose protocol is implemented, as clients choose
// their features by it; the release of attune is in `stats` as attune_version.
const wireVersion = "1.6.45"

// MemcachedVersion returns the release of memcached whose protocol is implemented.
func MemcachedVersion() string { return wireVersion }

// MaxMaxItemSize is the largest value of Config.MaxItemSize.
const MaxMaxItemSize = 128 << 20

// Setting is one of the operator's choices.
type Setting = admin.Setting

// Config is the configuration of a Node. The zero value of a field is its default where the comment
// says so.
type Config struct {
	// Name is the node's name in the cluster and in logs.
	Name string
	// Version is the release of this binary, shown in stats and metrics.
	Version string
	// Listen holds memcache addresses: host:port, or unix:/path. With tls: in front, clients
	// speak TLS there. ?read=LEVEL&max-staleness=2s behind one applies to its reads.
	Listen []string
	// SocketMode has the permissions of the Unix sockets in Listen; 0 leaves them to the umask.
	SocketMode fs.FileMode
	// ListenTLS names the files for that which differ from those of TLS, and TLSClients says
	// whether clients need a certificate.
	ListenTLS  tlsfiles.Names
	TLSClients TLSClients
	// DisableTLSResumption has every TLS connection of a client make a full handshake.
	DisableTLSResumption bool
	// AuthFile names the file of users and passwords; empty: clients need not log in.
	AuthFile string
	// Admin is the HTTP address; empty for none.
	Admin string
	// AdminTokenFile names the file of the token that requests to Admin need to change something,
	// or to read keys or values; empty: none is needed.
	AdminTokenFile string
	// AdminHosts are host names under which Admin is reached, beyond those that it knows.
	AdminHosts []string
	// AdminReadTokenFile names the file of the token for all other requests to Admin but /healthz
	// and /readyz; empty: none is needed.
	AdminReadTokenFile string
	// TLS names the certificate, key and CA of all ports without their own.
	TLS tlsfiles.Names
	// TLSMinVersion is the oldest version that all ports accept, and at least tls.VersionTLS12.
	TLSMinVersion uint16
	// AdminTLS and PeerTLS are how these ports speak TLS.
	AdminTLS, PeerTLS PortTLS
	// Pprof serves /debug/pprof on Admin.
	Pprof bool
	// Level is the consistency level.
	Level consistency.Level
	// Peer is the listen address for peers; PeerAdvertise is the address advertised to them, if it
	// differs.
	Peer, PeerAdvertise string
	// Gossip is the address of membership, TCP and UDP.
	Gossip string
	// GossipKeyFile names the file of the keys that encrypt gossip; empty: it is plain text.
	GossipKeyFile string
	// Join holds gossip addresses of other controllers.
	Join []string
	// Expect is the number of controllers required to bootstrap a new cluster.
	Expect int
	// Shards is the number of shards of a new cluster, the same on all controllers; with 1, every
	// controller has all keys. The other fields apply to several shards: Replicas is the replication
	// factor, Zone this controller's failure domain, and ReplaceAfter how long a controller may be
	// down before its replicas are rebuilt on peers.
	Shards, Replicas int
	Zone             string
	ReplaceAfter     time.Duration
	// NoHashTags lets the whole key select its shard, even if it has braces. All controllers have the same,
	// and it cannot change once the cluster has shards.
	NoHashTags bool
	// Keyspaces is the keyspace table of a new cluster. For an existing cluster it must match the
	// current or an earlier table; an empty one matches any. KeyspaceBackends are the kvadapter URLs
	// that keyspaces may refer to.
	Keyspaces        keyspace.Table
	KeyspaceBackends map[string]string
	// Reads is the default read policy of keyspaces.
	Reads keyspace.Reads
	// DataDir is the directory of the replication log. Empty: none, or one beside the values if
	// Backend stores these in a directory of this machine. Sync is when it is synced: os or always.
	DataDir, Sync string
	// WriteAcks is how many replicas, this one included, must have a write before it is
	// acknowledged, or consistency.AllAcks. MaxSkew is how far this clock may differ from the
	// others. After TombstoneMaxAge an absent controller does not delay tombstone collection any
	// more. All three are for the levels causal and eventual.
	WriteAcks       int
	MaxSkew         time.Duration
	TombstoneMaxAge time.Duration
	// Backend is a kvadapter URL.
	Backend string
	// WarmFrom is the URL of memcached servers that this cluster takes over from; empty for
	// none. See oldfleet.Open.
	WarmFrom string
	// RepairRate bounds the bytes per second that are fetched from peers for an external backend
	// that lacks them; 0 is no limit.
	RepairRate int64
	// MemoryLimit bounds index and in-process values together, in bytes;
	// 0 is no limit.
	MemoryLimit int64
	// Eviction is the policy at MemoryLimit, for keyspaces without their own.
	Eviction Eviction
	// HotCache is the memory for frequently read values of an external backend, in bytes, in
	// addition to MemoryLimit; 0 is none.
	HotCache int64
	// MaxItemSize is the largest value a client may store, in bytes.
	MaxItemSize int
	// MaxConns bounds client connections; further ones receive an error and are closed.
	MaxConns int
	// MaxConnsPerAddress bounds those from one address; 0 is no limit.
	MaxConnsPerAddress int
	// Threads is the number of event loops that serve connections, on systems that have them; 0 is
	// GOMAXPROCS, which the process may set to the same number. Fewer loops use less CPU per
	// command, more serve more commands.
	Threads int
	// IdleTimeout closes a connection without traffic, 0 never; also one whose client does not read
	// its responses.
	IdleTimeout time.Duration
	// OpTimeout is how long a command may wait for the engine or the backend.
	OpTimeout time.Duration
	// DrainTimeout is how long Close lets sessions finish.
	DrainTimeout time.Duration
	// DrainIdle has Close go on executing commands until no client has sent one for this long, within
	// DrainTimeout; 0 rejects them at once.
	DrainIdle time.Duration
	// DisableFlush rejects flush_all.
	DisableFlush bool
	// DisableDumping rejects the memcache commands that list keys.
	DisableDumping bool
	// EnableShutdown lets clients stop the node with `shutdown`.
	EnableShutdown bool

	// EnableFaults allows /fault on Admin to disturb the network and the clock of this node.
	EnableFaults bool
	// Settings are the source of this Config, for /config.
	Settings []Setting

	Log *zap.Logger
	// LogLevel, if set, can be read and changed at /loglevel on Admin.
	LogLevel *zap.AtomicLevel

	// TraceEndpoint is the URL of an OpenTelemetry collector for OTLP over HTTP; without a path,
	// /v1/traces is added. Empty: nothing is exported. TraceSample is the fraction of commands that
	// are traced.
	TraceEndpoint string
	TraceSample   float64
	// LogSample limits repeated lines of Log.
	LogSample LogSample

	// foundShards is set if the data directory or the cluster turned out to be sharded.
	foundShards bool
	// goroutines serves every connection on its own goroutine, as on systems without event loops;
	// set by tests.
	goroutines bool
	// calls is how many socket calls an event loop makes together; 0 is maxCalls.
	calls int
	// wrap, if set, replaces the engine; set by tests.
	wrap func(consistency.Engine) consistency.Engine
	// sim is zero in a real controller.
	sim Simulation
}

// Default is the configuration of `attune serve` without flags.
func Default() Config {
	return Config{
		Name:            "n1",
		Version:         "dev",
		Listen:          []string{"127.0.0.1:8000"},
		Admin:           "127.0.0.1:9090",
		Level:           consistency.Eventual,
		Peer:            "127.0.0.1:7400",
		Gossip:          "127.0.0.1:7946",
		Expect:          1,
		Shards:          1,
		Replicas:        3,
		ReplaceAfter:    10 * time.Minute,
		Reads:           keyspace.Reads{WhenBehind: keyspace.Ask, Fallback: keyspace.Refuse},
		Sync:            "os",
		WriteAcks:       1,
		MaxSkew:         5 * time.Second,
		TombstoneMaxAge: 24 * time.Hour,
		Backend:         "embedded",
		RepairRate:      64 << 20,
		MemoryLimit:     1 << 30,
		HotCache:        64 << 20,
		MaxItemSize:     1 << 20,
		MaxConns:        10000,
		OpTimeout:       time.Second,
		DrainTimeout:    10 * time.Second,
		TraceSample:     0.001,
		TLSMinVersion:   tls.VersionTLS12,
		PeerTLS:         PortTLS{Mode: TLSOff},
		AdminTLS:        PortTLS{Mode: TLSOff},
		LogSample:       LogSample{First: 50, Every: 500},
		Log:             zap.NewNop(),
	}
}

// threads returns the number of event loops.
func (c *Config) threads() int {
	if c.Threads > 0 {
		return c.Threads
	}
	return runtime.GOMAXPROCS(0)
}

// Eviction is a policy for a full cache. The zero value is the default.
type Eviction = replica.Eviction

// ParseEviction reads the name of a policy: adaptive, lru or none.
func ParseEviction(name string) (Eviction, error) { return replica.ParseEviction(name) }

// Validate returns an error for the first invalid setting, with the name of its flag.
func (c *Config) Validate() error {
	bad := func(key, format string, args ...any) error {
		return fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...))
	}
	if c.Name == "" || len(c.Name) > 64 || strings.Contains(c.Name, " ") || !visible(c.Name) {
		return bad("name", "want 1 to 64 characters without blanks, have %q", c.Name)
	}
	if len(c.Listen) == 0 {
		return bad("listen", "want at least one address, such as 127.0.0.1:8000 or unix:/run/attune.sock")
	}
	for _, at := range c.Listen {
		a, secure := splitTLS(at)
		_, err := portRule(at)
		if err := cmp.Or(checkAddr(a), err); err != nil {
			return bad("listen", "%v", err)
		}
		if secure && c.ListenTLS.Or(c.TLS).Cert == "" {
			return bad("listen", "%s needs a certificate: set tls-cert and tls-key", at)
		}
		if secure && c.TLSClients == NoCertificate && c.clientsAt(at) != NoCertificate && c.ListenTLS.Or(c.TLS).CA == "" {
			return bad("listen", "%s needs tls-ca, the CA that certificates of clients are from", at)
		}
	}
	if c.TLSClients != NoCertificate && c.ListenTLS.Or(c.TLS).CA == "" {
		return bad("tls-auth-clients", "want tls-ca, the CA that certificates of clients are from")
	}
	if c.Admin != "" {
		if err := checkAddr(c.Admin); err != nil {
			return bad("admin", "%v", err)
		}
	}
	if c.AdminTokenFile != "" {
		if _, err := admin.ReadToken(c.AdminTokenFile); err != nil {
			return bad("admin-token-file", "%v", err)
		}
	}
	if err := c.validateTLS(bad); err != nil {
		return err
	}
	if c.MemoryLimit != 0 && c.MemoryLimit < 8<<20 {
		return bad("memory-limit", "want 0 (none) or at least 8MiB, have %d bytes", c.MemoryLimit)
	}
	if c.HotCache != 0 && (c.HotCache < 1<<20 || c.HotCache > 1<<40) {
		return bad("hot-cache", "want 0 (none) or 1MiB to 1TiB, have %d bytes", c.HotCache)
	}
	if c.MaxItemSize < 1<<10 || c.MaxItemSize > MaxMaxItemSize {
		return bad("max-item-size", "want 1KiB to 128MiB, have %d bytes", c.MaxItemSize)
	}
	if c.MemoryLimit != 0 && int64(c.MaxItemSize) > c.MemoryLimit/2 {
		return bad("max-item-size", "%d bytes is more than half of memory-limit (%d)", c.MaxItemSize, c.MemoryLimit)
	}
	if c.MaxConns < 1 {
		return bad("max-conns", "want at least 1, have %d", c.MaxConns)
	}
	if c.MaxConnsPerAddress < 0 {
		return bad("max-conns-per-address", "want 0 (no limit) or more, have %d", c.MaxConnsPerAddress)
	}
	if c.Threads < 0 || c.Threads > 1024 {
		return bad("threads", "want 0 (all that are there) to 1024, have %d", c.Threads)
	}
	if err := c.validateCluster(bad); err != nil {
		return err
	}
	if err := c.validateShards(bad); err != nil {
		return err
	}
	if err := c.validateBackends(); err != nil {
		return bad("keyspace-backends", "%v", err)
	}
	if c.WarmFrom != "" {
		fleet, err := oldfleet.Open(c.WarmFrom)
		if err != nil {
			return bad("warm-from", "%v", err)
		}
		fleet.Close()
	}
	if _, err := traceURL(c.TraceEndpoint); err != nil {
		return bad("trace-endpoint", "%v", err)
	}
	if !(c.TraceSample >= 0 && c.TraceSample <= 1) {
		return bad("trace-sample", "want a fraction of the commands, 0 to 1, have %v", c.TraceSample)
	}
	if c.LogSample.First < 0 || c.LogSample.Every < 0 || c.LogSample.First == 0 && c.LogSample.Every != 0 {
		return bad("log-sample", "want first:every, such as 50:500, or off, have %d:%d", c.LogSample.First, c.LogSample.Every)
	}
	for _, d := range []struct {
		key string
		d   time.Duration
	}{{"idle-timeout", c.IdleTimeout}, {"op-timeout", c.OpTimeout}, {"drain-timeout", c.DrainTimeout}, {"drain-idle", c.DrainIdle}} {
		if d.d < 0 {
			return bad(d.key, "want a duration of 0 or more, have %v", d.d)
		}
	}
	return nil
}

// Alone reports whether this controller has no cluster: at the levels causal and eventual, if it
// expects no others, joins none, and stores nothing on disk. It opens no peer port, and causal is
// then the same as eventual.
func (c *Config) Alone() bool {
	return !c.sharded() && c.Level >= consistency.Causal && c.Expect <= 1 && len(c.Join) == 0 && c.dataDir() == ""
}

// dataDir returns DataDir or, if that is empty and values are stored in a directory of this
// machine, one beside them: values survive a restart only together with the index, which says which
// of them are current.
func (c *Config) dataDir() string {
	if dir, _ := kvadapter.PebbleDir(c.Backend); c.DataDir == "" && dir != "" {
		return filepath.Join(dir, "state")
	}
	return c.DataDir
}

// validateCluster checks the settings of the cluster.
func (c *Config) validateCluster(bad func(key, format string, args ...any) error) error {
	if c.WriteAcks < 1 {
		return bad("write-acks", "want 1 or more, or all, have %d", c.WriteAcks)
	}
	if c.MaxSkew < 10*time.Millisecond || c.MaxSkew > time.Hour {
		return bad("max-skew", "want 10ms to 1h, have %v", c.MaxSkew)
	}
	if c.TombstoneMaxAge < time.Minute {
		return bad("tombstone-max-age", "want at least 1m, have %v", c.TombstoneMaxAge)
	}
	if c.Alone() {
		if c.WriteAcks > 1 && c.WriteAcks != consistency.AllAcks {
			return bad("write-acks", "%d controllers are to have each change, and this one is alone: set expect or join, or leave this out", c.WriteAcks)
		}
		return nil
	}
	for _, a := range []struct{ key, addr string }{{"peer", c.Peer}, {"gossip", c.Gossip}} {
		if _, err := tcpHost(a.addr); err != nil {
			return bad(a.key, "want host:port, have %q", a.addr)
		}
	}
	// Peers dial these. With an empty host they would dial themselves.
	if host, err := tcpHost(c.PeerAdvertise); c.PeerAdvertise != "" && (err != nil || host == "") {
		return bad("peer-advertise", "want host:port, have %q", c.PeerAdvertise)
	}
	for _, a := range c.Join {
		if host, err := tcpHost(a); err != nil || host == "" {
			return bad("join", "want host:port of each%s, have %q", commas(a), a)
		}
	}
	if c.Expect < 1 || c.Expect > 99 {
		return bad("expect", "want 1 to 99, have %d", c.Expect)
	}
	if err := consistency.ParseSync(c.Sync); err != nil || c.Sync == "none" {
		return bad("sync", "want os or always, have %q", c.Sync)
	}
	return nil
}

// validateShards checks the settings of a cluster with several shards.
func (c *Config) validateShards(bad func(key, format string, args ...any) error) error {
	switch {
	case c.Shards < 1 || c.Shards > keyspace.MaxShards:
		return bad("shards", "want 1 to %d, have %d", keyspace.MaxShards, c.Shards)
	case c.Replicas < 1 || c.Replicas > 7:
		return bad("replicas", "want 1 to 7, have %d", c.Replicas)
	case c.ReplaceAfter < time.Second:
		return bad("replace-after", "want at least 1s, have %v", c.ReplaceAfter)
	case len(c.Zone) > 64:
		return bad("zone", "want at most 64 characters, have %d", len(c.Zone))
	case !visible(c.Zone):
		return bad("zone", "want no control characters, have %q", c.Zone)
	case !c.sharded():
		return nil
	case c.WarmFrom != "":
		return bad("shards", "several, or keyspaces, are not possible together with warm-from")
	}
	return c.checkKeyspaces(c.table(), c.Replicas)
}

// visible reports whether text is safe for terminals and for the lines of stats.
func visible(text string) bool {
	hidden := func(r rune) bool {
		return !unicode.IsGraphic(r) && !unicode.Is(unicode.Join_Control, r) // some scripts need joiners
	}
	// A byte that is not UTF-8, as in a Latin-1 name, is shown as a replacement character.
	return !strings.ContainsFunc(text, hidden)
}

// splitAddr returns the arguments of net.Listen for a.
func splitAddr(a string) (network, address string) {
	if path, ok := strings.CutPrefix(a, "unix:"); ok {
		return "unix", strings.TrimPrefix(path, "//")
	}
	return "tcp", a
}

// tcpHost returns the host of a host:port. It may be empty: every address of the machine.
func tcpHost(a string) (host string, err error) {
	if err := checkAddr(a); err != nil || strings.HasPrefix(a, "unix:") {
		return "", fmt.Errorf("%q is not host:port", a)
	}
	host, _, err = net.SplitHostPort(a)
	return host, err
}

// commas returns a hint on how to separate several addresses, if a looks like that.
func commas(a string) string {
	if strings.ContainsAny(a, " \t;|") {
		return ", with commas between several"
	}
	return ""
}

func checkAddr(a string) error {
	network, address := splitAddr(a)
	if network == "unix" {
		if address == "" {
			return fmt.Errorf("%q has no path, such as unix:/run/attune.sock", a)
		}
		return nil
	}
	if hint := commas(a); hint != "" {
		return fmt.Errorf("%q is not host:port%s", a, hint)
	}
	if _, _, err := net.SplitHostPort(address); err != nil {
		return fmt.Errorf("%q is not host:port: %v", a, err)
	}
	return nil
}
