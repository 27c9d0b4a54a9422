package settings

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap/zapcore"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/clienthash"
	"github.com/attunekv/attune/internal/userinput"
)

// setting is one setting. Its key is a flag, a line of config.ini and, in upper case with
// underscores, an ATTUNE_ variable.
type setting struct {
	key     string
	value   string // default
	usage   string // a phrase, for --help, docs/settings.md and config.ini
	details string // sentences that follow it in config.ini
	set     func(s *Settings, value string) error
}

// allSettings describes every setting. config.ini and the table in docs/settings.md are generated from it:
//
//	go test ./cmd/attune/internal/settings -run Generated -rewrite
var allSettings = []setting{
	{"name", "n1", "name of this controller, unique in its cluster",
		"A controller that restarts with the same name replaces its previous instance. Of two that run under one name, the younger stops.",
		func(s *Settings, v string) error { s.Name = v; return nil }},
	{"listen", "127.0.0.1:8000", "addresses for memcache clients, comma-separated: host:port or unix:/path; with tls: in front for TLS, mtls: for TLS with client certificates; ?read=LEVEL behind one sets the level of its reads, ?namespace=NAME gives it keys of its own, and ?flush-prefix=TEXT names the keys that its flush_all covers",
		"For example: 127.0.0.1:11211, tls:0.0.0.0:11212. Without auth-file and TLS, do not expose an address to untrusted networks.",
		func(s *Settings, v string) error { s.Listen = List(v); return nil }},
	{"unix-socket-mode", "", "permissions of the unix: sockets of listen, in octal, such as 660; empty: the umask decides", "",
		func(s *Settings, v string) (err error) { s.SocketMode, err = socketMode(v); return }},
	{"auth-file", "", "file with the users that clients must log in as, name:password a line; empty: no login",
		"That is the format of memcached's -Y. attune passwd prints hashed lines, which may restrict the user. The file is read again when it changes.",
		func(s *Settings, v string) error { s.AuthFile = v; return nil }},
	{"tls-auth-clients", "no", "whether clients at a tls: address need a certificate from tls-ca: no, optional or yes",
		"With optional they may have none, but not a wrong one.",
		func(s *Settings, v string) error {
			i := slices.Index(words["tls-auth-clients"], v)
			if i < 0 {
				return fmt.Errorf("want no, optional or yes, have %q", v)
			}
			s.TLSClients = config.TLSClients(i)
			return nil
		}},
	{"disable-tls-resumption", "false", "have every TLS connection of a client make a full handshake, instead of resuming an earlier session",
		"Resuming takes much less CPU.",
		func(s *Settings, v string) (err error) { s.DisableTLSResumption, err = boolean(v); return }},
	{"listen-tls-cert", "", "as tls-cert, for clients alone", "",
		func(s *Settings, v string) error { s.ListenTLS.Cert = v; return nil }},
	{"listen-tls-key", "", "as tls-key, for listen-tls-cert", "",
		func(s *Settings, v string) error { s.ListenTLS.Key = v; return nil }},
	{"listen-tls-ca", "", "as tls-ca, for clients alone", "",
		func(s *Settings, v string) error { s.ListenTLS.CA = v; return nil }},
	{"admin", "127.0.0.1:9090", "HTTP address of the web page, metrics, health checks and the admin API; off disables it",
		"It is host:port or unix:/path. Other controllers need not reach it: the page collects their data at the peer port. With 0.0.0.0, attune show lists the host " +
			"of peer. Everybody who reaches it is trusted, subject to admin-token-file.",
		func(s *Settings, v string) error {
			s.Admin = v
			if v == "off" {
				s.Admin = ""
			}
			return nil
		}},
	{"admin-hosts", "", "further host names by which programs reach the admin address without a token, comma-separated",
		"Under an unknown public name, which could be that of a web site, it gives out no keys or values.",
		func(s *Settings, v string) error {
			if strings.ContainsAny(v, "*/") {
				return fmt.Errorf("want names such as cache.example.com, without wildcard or scheme, have %q", v)
			}
			s.AdminHosts = List(v)
			return nil
		}},
	{"admin-token-file", "", "file with the bearer token required for admin requests that change state or read keys and values; empty disables authentication",
		"The token is one word of ASCII: see docs/security.md. The file is read for each request, so the token can be replaced at run time.",
		func(s *Settings, v string) error { s.AdminTokenFile = v; return nil }},
	{"admin-read-token-file", "", "file with the bearer token required for all other admin requests except /healthz and /readyz; browsers send it as a password",
		"It requires admin-token-file, whose token is accepted as well.",
		func(s *Settings, v string) error { s.AdminReadTokenFile = v; return nil }},
	{"tls-dir", "", "directory with the files of attune certs: the default of tls-cert, tls-key, tls-ca and gossip-key-file; peer-tls and admin-tls then default to require",
		"The files are NAME.crt, NAME.key, ca.crt and gossip.key.",
		func(*Settings, string) error { return nil }}, // see implyByTLSDir
	{"tls-cert", "", "file with the TLS certificate of this controller, and intermediate ones, in PEM format; read again when it changes",
		"That takes at most two seconds, also for tls-key and tls-ca. An invalid file changes nothing: the log has an error, and attune_tls_files_ok is 0.",
		func(s *Settings, v string) error { s.TLS.Cert = v; return nil }},
	{"tls-key", "", "file with the key of tls-cert; empty: it is in the same file", "",
		func(s *Settings, v string) error { s.TLS.Key = v; return nil }},
	{"tls-ca", "", "file with the CA certificates that those of clients and other controllers must lead to", "",
		func(s *Settings, v string) error { s.TLS.CA = v; return nil }},
	{"tls-min-version", "1.2", "oldest version of TLS that the addresses of this controller accept: 1.2 or 1.3", "",
		func(s *Settings, v string) (err error) { s.TLSMinVersion, err = tlsVersion(v); return }},
	{"admin-tls", "off", "TLS at the admin address: off, accept (TLS and plain text), require, or mutual (require client certificates, too)", "",
		func(s *Settings, v string) (err error) {
			s.AdminTLS.Mode, err = tlsMode(v, config.TLSMutual)
			return err
		}},
	{"admin-tls-cert", "", "as tls-cert, for the admin address, if it differs", "",
		func(s *Settings, v string) error { s.AdminTLS.Files.Cert = v; return nil }},
	{"admin-tls-key", "", "as tls-key, for the admin address", "",
		func(s *Settings, v string) error { s.AdminTLS.Files.Key = v; return nil }},
	{"admin-tls-ca", "", "as tls-ca, for the admin address", "",
		func(s *Settings, v string) error { s.AdminTLS.Files.CA = v; return nil }},
	{"peer", "127.0.0.1:7400", "address for other controllers: replication and state transfer",
		"With 0.0.0.0, the host that gossip announces is announced here as well. Everybody who reaches this address or gossip can read and change everything: " +
			"keep both in a private network.",
		func(s *Settings, v string) error { s.Peer = v; return nil }},
	{"peer-advertise", "", "address at which other controllers reach peer, if it differs (NAT, containers)", "",
		func(s *Settings, v string) error { s.PeerAdvertise = v; return nil }},
	{"peer-tls", "off", "mutual TLS with other controllers: off, accept (TLS with those that take it) or require",
		"A certificate must name its controller, or the host of its peer address, and be valid for servers and clients. Whoever has such a certificate of " +
			"peer-tls-ca can join the cluster. attune certs creates all files.",
		func(s *Settings, v string) (err error) { s.PeerTLS.Mode, err = tlsMode(v); return err }},
	{"peer-tls-cert", "", "as tls-cert, for the peer address, if it differs", "",
		func(s *Settings, v string) error { s.PeerTLS.Files.Cert = v; return nil }},
	{"peer-tls-key", "", "as tls-key, for the peer address", "",
		func(s *Settings, v string) error { s.PeerTLS.Files.Key = v; return nil }},
	{"peer-tls-ca", "", "as tls-ca, for the peer address: of a CA that issues server certificates for controllers only", "",
		func(s *Settings, v string) error { s.PeerTLS.Files.CA = v; return nil }},
	{"gossip", "127.0.0.1:7946", "address for membership and failure detection, TCP and UDP",
		"With 0.0.0.0, the private address of this machine is announced.",
		func(s *Settings, v string) error { s.Gossip = v; return nil }},
	{"gossip-key-file", "", "file with the keys that encrypt gossip, in base64, one a line: the first encrypts, all decrypt; read again when it changes",
		"A key is 16, 24 or 32 random bytes (openssl rand -base64 32). A line with the word plain stands for no encryption. Without a file, gossip is not " +
			"encrypted.",
		func(s *Settings, v string) error { s.GossipKeyFile = v; return nil }},
	{"join", "", "gossip addresses of other controllers, comma-separated; may include this one",
		"If you list all machines without ports, they can share one file (see docs/install.md). Each controller then finds its own machine in the list. " +
			"Unless you set otherwise, it takes that entry as its name, listens on that host (with TLS if tls-dir is set), and expects as many " +
			"controllers as the list has. Names are resolved at every attempt, and " +
			"all of their addresses are tried.",
		func(s *Settings, v string) error { s.Join = List(v); return nil }},
	{"expect", "1", "number of controllers in the cluster; so many must meet to bootstrap a new one",
		"Raise it when you add a controller, and lower it when you remove one: with less, two clusters may form. At causal and eventual it also tells " +
			"a controller whether members are missing. At these levels, 1 without join and data-dir is a standalone controller, which no other can join; with a data-dir it is a cluster of one.",
		func(s *Settings, v string) (err error) { s.Expect, err = strconv.Atoi(v); return numberError(err) }},
	{"shards", "1", "parts into which a new cluster divides its keys, the same on all controllers; 1: every controller has all keys",
		"16 is right for up to ten controllers, 64 for more. attune shards divides a running cluster: see docs/sharding.md.",
		func(s *Settings, v string) (err error) { s.Shards, err = strconv.Atoi(v); return numberError(err) }},
	{"replicas", "3", "with several shards: controllers that have a copy of each in a new cluster; attune shards changes it", "",
		func(s *Settings, v string) (err error) { s.Replicas, err = strconv.Atoi(v); return numberError(err) }},
	{"client-hashing", "", "the clients' list of servers and their hash, memcached://host:port[,host:port...]?hash=ketama: a new cluster places keys where clients send them; attune shards changes it",
		"The cluster then has shards, and commands need no hop.",
		func(s *Settings, v string) (err error) {
			if v != "" {
				s.ClientHashing, err = clienthash.Parse(v)
			}
			return err
		}},
	{"hash-tags", "true", "with several shards: keys with the same text in braces are in one shard; the same on all controllers, and fixed once there are shards",
		"Only the first pair of braces counts. Set it to false if keys have braces by chance, as with JSON in them.",
		func(s *Settings, v string) error {
			tags, err := boolean(v)
			s.NoHashTags = !tags
			return err
		}},
	{"zone", "", "with several shards: what fails together with this controller, such as a rack; copies are spread over zones", "",
		func(s *Settings, v string) error { s.Zone = v; return nil }},
	{"replace-after", "10m", "with several shards: how long a controller is absent before its copies are made anew on others",
		"A new controller gets its share after a minute, or after this time if that is shorter.",
		func(s *Settings, v string) (err error) { s.ReplaceAfter, err = userinput.Duration(v); return }},
	{"data-dir", "", "directory for log and state; empty: a restarted controller is a new member (over pebble:///dir the default is dir/state)",
		"Each controller needs its own. Allow for three times the size of the data. Linearizable and sequential controllers cannot use the directories of " +
			"causal and eventual ones, and vice versa.",
		func(s *Settings, v string) error { s.DataDir = v; return nil }},
	{"sync", config.Default().Sync, "durability of the data-dir: os survives a killed process, always (fsync) also a power failure",
		"os also survives an orderly reboot, and needs the boot id of Linux; without that, the default is always. After a power failure with os, a controller rejoins as a new member; if that happens to all of " +
			"them, the cluster is empty.",
		func(s *Settings, v string) error { s.Sync = v; return nil }},
	{"consistency", "eventual", "consistency level: linearizable, sequential, causal or eventual",
		"At linearizable the cluster behaves like one memcached, and a read costs a round trip to a quorum. At sequential all apply one order of writes, and " +
			"reads are local and may lag. At causal, reads and writes are local, and no effect is visible before its cause. Eventual has no order between keys. " +
			"Only linearizable and sequential controllers may share a cluster. Change the level of a running cluster with attune keyspace set '' level=LEVEL " +
			"before you change this line. Unless it is set, startup.sh starts a linearizable cluster.",
		func(s *Settings, v string) (err error) { s.Level, err = consistency.ParseLevel(v); return }},
	{"keyspaces", "", "prefixes with a level and limits of their own in a new cluster, such as lock: level=linearizable, img: memory=50%; attune keyspace changes them", "",
		func(s *Settings, v string) (err error) { s.Keyspaces, err = keyspace.ParseTable(v); return }},
	{"keyspace-backends", "", "further backends that keyspaces can name, as name=URL, separated by blanks", "",
		func(s *Settings, v string) (err error) { s.KeyspaceBackends, err = namedBackends(v); return }},
	{"max-staleness", "0s", "below linearizable: how old a replica may be that serves a read; 0s means any age", "",
		func(s *Settings, v string) error {
			if d, err := userinput.Duration(v); err == nil { // Set knows only Go's syntax
				v = d.String()
			}
			return s.Reads.Set("max-staleness", v)
		}},
	{"when-behind", "ask", "what a read of an older replica does: ask (wait until it has caught up with its peers) or refuse", "",
		func(s *Settings, v string) error { return s.Reads.Set("when-behind", v) }},
	{"fallback", "refuse", "what a read does if its level or max-staleness cannot be kept: refuse, stale (served to meta clients, marked) or local (served)", "",
		func(s *Settings, v string) error { return s.Reads.Set("fallback", v) }},
	{"read-lease", "0s", "at linearizable: how long a controller may answer gets without asking a peer; 0 turns that off, and 100ms is advised",
		"A failed controller then stalls writes for that long, and a paused virtual machine can serve stale data for that long. Use the same value, " +
			"10ms to 500ms and at most half of op-timeout, on all controllers. It needs Linux.",
		func(s *Settings, v string) (err error) { s.ReadLease, err = userinput.Duration(v); return }},
	{"write-acks", "1", "at causal and eventual: replicas, including this one, that must have a write before it is acknowledged; all means all live ones",
		"With 1, the last writes of a controller are lost if it is killed. With too few replicas, writes end in SERVER_ERROR after op-timeout, although they " +
			"took effect.",
		func(s *Settings, v string) (err error) {
			if v == "all" {
				s.WriteAcks = consistency.AllAcks
				return nil
			}
			s.WriteAcks, err = strconv.Atoi(v)
			if err != nil {
				err = fmt.Errorf("want a whole number or all, have %q", v)
			}
			return err
		}},
	{"max-skew", "5s", "at causal and eventual: a controller whose clock is further ahead of the median rejects writes",
		"The last writer wins by these clocks. One that is behind is set forward. Use the same value, 10ms to 1h, on all controllers.",
		func(s *Settings, v string) (err error) { s.MaxSkew, err = userinput.Duration(v); return }},
	{"tombstone-max-age", "24h", "at causal and eventual: how long tombstones are kept for an absent controller",
		"A tombstone records that a key was deleted. A controller that is away for longer cannot learn which keys were deleted. So when it " +
			"returns, it drops the old items that its peers do not have, even if they were never deleted.",
		func(s *Settings, v string) (err error) { s.TombstoneMaxAge, err = userinput.Duration(v); return }},
	{"backend", "embedded", "where values are kept: embedded, memcached://host:port[,host:port...], valkey://host:port or pebble:///dir",
		"memcached takes ?timeout=500ms&max_idle=64: the timeout of a request, and idle connections per server. docs/backends.md has the other " +
			"options. Servers and options of memcached and valkey can change at run time.",
		func(s *Settings, v string) error { s.Backend = v; return nil }},
	{"warm-from", "", "memcached servers to take over from, memcached://host:port[,host:port...]?hash=modula: misses are fetched there and kept",
		"hash says how their clients choose a server; any asks all. Set the same on all controllers before clients use them, and remove it when the old servers " +
			"are not needed any more: see docs/from-memcached.md.",
		func(s *Settings, v string) error { s.WarmFrom = v; return nil }},
	{"repair-rate", "64MiB", "bytes per second fetched from peers for a backend that lost values, and for shards that move; 0 is no limit", "",
		func(s *Settings, v string) (err error) { s.RepairRate, err = userinput.Size(v); return }},
	{"memory-limit", "1GiB", "memory for the index, with the values of embedded or the keys of memcached and valkey; 0 is no limit",
		"Beyond it, items are evicted. The process needs about 15 % and 64 MiB more: see docs/sizing.md. Set the same everywhere: the leader's limit applies " +
			"or, at causal and eventual, the smallest.",
		func(s *Settings, v string) (err error) { s.MemoryLimit, err = userinput.Size(v); return }},
	{"eviction", "adaptive", "what a full cache evicts: adaptive (by frequency, recency and size), lru, or none, which rejects writes",
		"Expired and flushed items go first. adaptive keeps an item until half of the cache has been written since its last use. Set the same everywhere; a " +
			"keyspace may have its own.",
		func(s *Settings, v string) (err error) { s.Eviction, err = config.ParseEviction(v); return }},
	{"hot-cache", "64MiB", "memory for frequently read values of an external backend, in addition to memory-limit; 0 disables it",
		"Such values are as current as all others. Values of up to a 64th of it are kept; once it is full, only those that are read twice.",
		func(s *Settings, v string) (err error) { s.HotCache, err = userinput.Size(v); return }},
	{"max-item-size", "1MiB", "largest value that a client may store, up to 128MiB", "",
		func(s *Settings, v string) error {
			n, err := userinput.Size(v)
			s.MaxItemSize = int(min(n, math.MaxInt32))
			return err
		}},
	{"max-conns", "10000", "maximum number of client connections",
		"Further ones get an error and are closed.",
		func(s *Settings, v string) (err error) { s.MaxConns, err = strconv.Atoi(v); return numberError(err) }},
	{"max-conns-per-address", "0", "maximum number of client connections from one address; 0 is no limit", "",
		func(s *Settings, v string) (err error) {
			s.MaxConnsPerAddress, err = strconv.Atoi(v)
			return numberError(err)
		}},
	{"threads", "0", "CPU cores to use, and event loops that serve connections; 0 means all available",
		"Fewer cost less CPU per command, more serve more: divide the cores between controllers that share a machine. With data-dir or pebble, at least two " +
			"threads run, so that commands do not wait while files are written. Only Linux has event loops.",
		func(s *Settings, v string) (err error) { s.Threads, err = strconv.Atoi(v); return numberError(err) }},
	{"idle-timeout", "0s", "close connections that are idle for this long; 0s means never", "",
		func(s *Settings, v string) (err error) { s.IdleTimeout, err = userinput.Duration(v); return }},
	{"op-timeout", "1s", "how long a command may wait for other controllers or the backend before SERVER_ERROR; 0s means forever", "",
		func(s *Settings, v string) (err error) { s.OpTimeout, err = userinput.Duration(v); return }},
	{"drain-timeout", "10s", "how long a stopping controller lets connections finish", "",
		func(s *Settings, v string) (err error) { s.DrainTimeout, err = userinput.Duration(v); return }},
	{"drain-idle", "0s", "a stopping controller executes commands until its clients have sent none for this long, within drain-timeout; with 0s it serves each connection for another 0.2 s",
		"Set 1s behind a load balancer, such as haproxy.",
		func(s *Settings, v string) (err error) { s.DrainIdle, err = userinput.Duration(v); return }},
	{"after-leave", "exit", "what the process does after attune leave: exit, or wait to be stopped (for restart policies such as always)", "",
		func(s *Settings, v string) error {
			s.WaitAfterLeave = v == "wait"
			if !s.WaitAfterLeave && v != "exit" {
				return fmt.Errorf("want exit or wait, have %q", v)
			}
			return nil
		}},
	{"disable-flush-all", "false", "reject flush_all and flush_prefix", "",
		func(s *Settings, v string) (err error) { s.DisableFlush, err = boolean(v); return }},
	{"disable-dumping", "false", "reject the memcache commands that list keys",
		"These are stats cachedump, stats detail, watch, and lru_crawler metadump and mgdump.",
		func(s *Settings, v string) (err error) { s.DisableDumping, err = boolean(v); return }},
	{"disable-top", "false", "do not sample keys and clients for attune top and the web page", "",
		func(s *Settings, v string) (err error) { s.DisableTop, err = boolean(v); return }},
	{"disable-watch", "false", "reject the memcache command watch",
		"It shows the keys of other clients.",
		func(s *Settings, v string) (err error) { s.DisableWatch, err = boolean(v); return }},
	{"prefix-delimiter", "", "character that ends a prefix in stats detail, which then counts from the start; empty means a colon, and counting only after stats detail on", "",
		func(s *Settings, v string) error {
			if len(v) > 1 {
				return fmt.Errorf("want one character of ASCII, have %q", v)
			}
			s.PrefixDelimiter = v
			return nil
		}},
	{"enable-shutdown", "false", "let clients stop the controller with the shutdown command", "",
		func(s *Settings, v string) (err error) { s.EnableShutdown, err = boolean(v); return }},
	{"enable-faults", "false", "allow attune fault to inject network and clock faults, for tests", "",
		func(s *Settings, v string) (err error) { s.EnableFaults, err = boolean(v); return }},
	{"pprof", "false", "serve /debug/pprof on the admin address", "",
		func(s *Settings, v string) (err error) { s.Pprof, err = boolean(v); return }},
	{"trace-endpoint", "", "URL of an OpenTelemetry collector (OTLP over HTTP) for traces, such as http://127.0.0.1:4318; empty disables tracing",
		"/v1/traces is added if there is no path.",
		func(s *Settings, v string) error { s.TraceEndpoint = v; return nil }},
	{"trace-sample", "0.001", "fraction of commands to trace, 0 to 1, decided by the controller that receives the command",
		"Others with a trace-endpoint trace their part of it.",
		func(s *Settings, v string) (err error) {
			s.TraceSample, err = strconv.ParseFloat(v, 64)
			if err != nil {
				err = fmt.Errorf("want a fraction such as 0.001, have %q", v)
			}
			return err
		}},
	{"log-level", "info", "least level that is logged: debug, info, warn or error; can be changed at run time",
		"For example: curl -X PUT -d level=debug http://127.0.0.1:9090/loglevel",
		func(s *Settings, v string) (err error) {
			s.Verbosity, err = zapcore.ParseLevel(v)
			if err != nil || s.Verbosity > zapcore.ErrorLevel {
				err = fmt.Errorf("want debug, info, warn or error, have %q", v)
			}
			return
		}},
	{"log-format", "auto", "format of the log: console, json, or auto (console on a terminal, json elsewhere)", "",
		func(s *Settings, v string) error {
			if v != "auto" && v != "console" && v != "json" {
				return fmt.Errorf("want auto, console or json, have %q", v)
			}
			s.LogFormat = v
			return nil
		}},
	{"log-sample", "50:500", "N:M: of identical log lines, the first N of each second are written, then one in M; errors always; off writes all",
		"M may be 0, for none. attune_log_dropped_total counts the lines that are left out.",
		func(s *Settings, v string) (err error) { s.LogSample, err = logSample(v); return }},
}

// IsDefault reports whether value is the default of the setting key.
func IsDefault(key, value string) bool {
	return slices.ContainsFunc(allSettings, func(st setting) bool { return st.key == key && st.value == value })
}

// tlsMode validates a TLS mode. All ports accept off, accept and require; more lists further valid modes.
func tlsMode(v string, more ...string) (string, error) {
	modes := append([]string{config.TLSOff, config.TLSAccept, config.TLSRequire}, more...)
	if !slices.Contains(modes, v) {
		return "", fmt.Errorf("want %s or %s, have %q", strings.Join(modes[:len(modes)-1], ", "), modes[len(modes)-1], v)
	}
	return v, nil
}

// tlsVersion parses a version of TLS, such as 1.3 or TLSv1.3.
func tlsVersion(v string) (uint16, error) {
	switch strings.TrimLeft(strings.ToLower(v), "tlsv ") {
	case "1.2":
		return tls.VersionTLS12, nil
	case "1.3":
		return tls.VersionTLS13, nil
	}
	return 0, fmt.Errorf("want 1.2 or 1.3, have %q", v)
}

// socketMode parses permissions as chmod takes them in octal. The empty text is 0.
func socketMode(v string) (os.FileMode, error) {
	if v == "" {
		return 0, nil
	}
	bits, err := strconv.ParseUint(v, 8, 12)
	mode := os.FileMode(bits).Perm()
	if err != nil || mode&0o222 == 0 { // a client needs the permission to write
		return 0, fmt.Errorf("want permissions in octal that allow writing, such as 660, have %q", v)
	}
	return mode, nil
}

// logSample parses the setting log-sample: "first:every" or "off".
func logSample(v string) (s config.LogSample, err error) {
	if v == "off" {
		return s, nil
	}
	first, every, _ := strings.Cut(v, ":")
	s.First, err = strconv.Atoi(first)
	if err == nil {
		s.Every, err = strconv.Atoi(every)
	}
	if err != nil || s.First < 1 || s.Every < 0 {
		err = fmt.Errorf("want first:every, such as 50:500, or off, have %q", v)
	}
	return s, err
}

// numberError replaces an error of strconv by a message for users. It returns other errors, and nil, unchanged.
func numberError(err error) error {
	var num *strconv.NumError
	if errors.As(err, &num) {
		return fmt.Errorf("want a whole number, have %q", num.Num)
	}
	return err
}

// namedBackends reads the setting keyspace-backends.
func namedBackends(text string) (all map[string]string, err error) {
	for word := range strings.FieldsSeq(text) {
		name, spec, _ := strings.Cut(strings.TrimSuffix(word, ","), "=")
		if spec == "" || strings.Contains(name, ":") || all[name] != "" {
			return nil, errors.New("want name=URL with blanks between several, and each name once, such as disk=pebble:///var/lib/attune/disk")
		}
		if all == nil {
			all = make(map[string]string)
		}
		all[name] = spec
	}
	return all, nil
}
