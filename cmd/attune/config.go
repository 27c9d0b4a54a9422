package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/spf13/viper"
	"go.uber.org/zap/zapcore"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/clienthash"
	"github.com/attunekv/attune/internal/heaplimit"
	"github.com/attunekv/attune/internal/userinput"
)

// settings is the configuration of `attune serve`.
type settings struct {
	controller.Config
	logLevel       zapcore.Level
	logFormat      string            // auto, console or json
	waitAfterLeave bool              // the setting after-leave is "wait"
	values         map[string]string // the text of every setting
	from           map[string]string // the source of every setting: a flag, a variable, a file line, a setting that implies it, or "default"
	file           string            // configuration file; empty if there is none
	raw            []byte            // content of file
	lines          settingLines      // where file has each setting
	endsInNewline  bool              // file ends with a newline
	client         map[string]string // values of the clientKeys in file
	warnings       []string          // about values that are in use, but may be mistakes
	// listening, if not nil, is called with the listen addresses once the controller serves clients.
	listening func(addrs []string)
	// stopSignals stop the controller as SIGTERM does.
	stopSignals []os.Signal
	// heap applies the memory limit to the garbage collector; nil until the controller starts.
	heap *heaplimit.Governor
}

// setting is one setting. Its key is a flag, a line of config.ini and, in upper case with
// underscores, an ATTUNE_ variable.
type setting struct {
	key   string
	value string // default
	usage string
	set   func(s *settings, value string) error
}

// allSettings lists every setting, in the order of config.ini and of the table in docs/settings.md. A test
// compares them with this list.
var allSettings = []setting{
	{"name", "n1", "name of this controller, unique in its cluster",
		func(s *settings, v string) error { s.Name = v; return nil }},
	{"listen", "127.0.0.1:8000", "addresses for memcache clients, comma-separated: host:port or unix:/path; with tls: in front for TLS, mtls: for TLS with client certificates; ?read=LEVEL behind one sets the level of its reads",
		func(s *settings, v string) error { s.Listen = list(v); return nil }},
	{"unix-socket-mode", "", "permissions of the unix: sockets of listen, in octal, such as 660; empty: the umask decides",
		func(s *settings, v string) (err error) { s.SocketMode, err = socketMode(v); return }},
	{"auth-file", "", "file with the users that clients must log in as, name:password a line; empty: no login",
		func(s *settings, v string) error { s.AuthFile = v; return nil }},
	{"tls-auth-clients", "no", "whether clients at a tls: address need a certificate from tls-ca: no, optional or yes",
		func(s *settings, v string) error {
			i := slices.Index(words["tls-auth-clients"], v)
			if i < 0 {
				return fmt.Errorf("want no, optional or yes, have %q", v)
			}
			s.TLSClients = config.TLSClients(i)
			return nil
		}},
	{"disable-tls-resumption", "false", "have every TLS connection of a client make a full handshake, instead of resuming an earlier session",
		func(s *settings, v string) (err error) { s.DisableTLSResumption, err = boolean(v); return }},
	{"listen-tls-cert", "", "as tls-cert, for clients alone",
		func(s *settings, v string) error { s.ListenTLS.Cert = v; return nil }},
	{"listen-tls-key", "", "as tls-key, for listen-tls-cert",
		func(s *settings, v string) error { s.ListenTLS.Key = v; return nil }},
	{"listen-tls-ca", "", "as tls-ca, for clients alone",
		func(s *settings, v string) error { s.ListenTLS.CA = v; return nil }},
	{"admin", "127.0.0.1:9090", "HTTP address of the web page, metrics, health checks and the admin API; off disables it",
		func(s *settings, v string) error {
			s.Admin = v
			if v == "off" {
				s.Admin = ""
			}
			return nil
		}},
	{"admin-hosts", "", "further host names by which programs reach the admin address without a token, comma-separated",
		func(s *settings, v string) error {
			if strings.ContainsAny(v, "*/") {
				return fmt.Errorf("want names such as cache.example.com, without wildcard or scheme, have %q", v)
			}
			s.AdminHosts = list(v)
			return nil
		}},
	{"admin-token-file", "", "file with the bearer token required for admin requests that change state or read keys and values; empty disables authentication",
		func(s *settings, v string) error { s.AdminTokenFile = v; return nil }},
	{"admin-read-token-file", "", "file with the bearer token required for all other admin requests except /healthz and /readyz; browsers send it as a password",
		func(s *settings, v string) error { s.AdminReadTokenFile = v; return nil }},
	{"tls-dir", "", "directory with the files of attune certs: the default of tls-cert, tls-key, tls-ca and gossip-key-file; peer-tls and admin-tls then default to require",
		func(*settings, string) error { return nil }}, // see implyByTLSDir
	{"tls-cert", "", "file with the TLS certificate of this controller, and intermediate ones, in PEM format; read again when it changes",
		func(s *settings, v string) error { s.TLS.Cert = v; return nil }},
	{"tls-key", "", "file with the key of tls-cert; empty: it is in the same file",
		func(s *settings, v string) error { s.TLS.Key = v; return nil }},
	{"tls-ca", "", "file with the CA certificates that those of clients and other controllers must lead to",
		func(s *settings, v string) error { s.TLS.CA = v; return nil }},
	{"tls-min-version", "1.2", "oldest version of TLS that the addresses of this controller accept: 1.2 or 1.3",
		func(s *settings, v string) (err error) { s.TLSMinVersion, err = tlsVersion(v); return }},
	{"admin-tls", "off", "TLS at the admin address: off, accept (TLS and plain text), require, or mutual (require client certificates, too)",
		func(s *settings, v string) (err error) {
			s.AdminTLS.Mode, err = tlsMode(v, config.TLSMutual)
			return err
		}},
	{"admin-tls-cert", "", "tls-cert for the admin address, if it differs",
		func(s *settings, v string) error { s.AdminTLS.Files.Cert = v; return nil }},
	{"admin-tls-key", "", "tls-key for the admin address",
		func(s *settings, v string) error { s.AdminTLS.Files.Key = v; return nil }},
	{"admin-tls-ca", "", "tls-ca for the admin address",
		func(s *settings, v string) error { s.AdminTLS.Files.CA = v; return nil }},
	{"peer", "127.0.0.1:7400", "address for other controllers: replication and state transfer",
		func(s *settings, v string) error { s.Peer = v; return nil }},
	{"peer-advertise", "", "address at which other controllers reach --peer, if it differs (NAT, containers)",
		func(s *settings, v string) error { s.PeerAdvertise = v; return nil }},
	{"peer-tls", "off", "mutual TLS with other controllers: off, accept (TLS with those that take it) or require",
		func(s *settings, v string) (err error) { s.PeerTLS.Mode, err = tlsMode(v); return err }},
	{"peer-tls-cert", "", "tls-cert for the peer address, if it differs",
		func(s *settings, v string) error { s.PeerTLS.Files.Cert = v; return nil }},
	{"peer-tls-key", "", "tls-key for the peer address",
		func(s *settings, v string) error { s.PeerTLS.Files.Key = v; return nil }},
	{"peer-tls-ca", "", "tls-ca for the peer address: of a CA that issues server certificates for controllers only",
		func(s *settings, v string) error { s.PeerTLS.Files.CA = v; return nil }},
	{"gossip", "127.0.0.1:7946", "address for membership and failure detection, TCP and UDP",
		func(s *settings, v string) error { s.Gossip = v; return nil }},
	{"gossip-key-file", "", "file with the keys that encrypt gossip, in base64, one a line: the first encrypts, all decrypt; read again when it changes",
		func(s *settings, v string) error { s.GossipKeyFile = v; return nil }},
	{"join", "", "gossip addresses of other controllers, comma-separated; may include this one. All machines without ports: this one's is the default of name and of the hosts to listen on, and their number that of expect",
		func(s *settings, v string) error { s.Join = list(v); return nil }},
	{"expect", "1", "number of controllers required to bootstrap a new cluster",
		func(s *settings, v string) (err error) { s.Expect, err = strconv.Atoi(v); return numberError(err) }},
	{"shards", "1", "parts into which a new cluster divides its keys, the same on all controllers; 1: every controller has all keys",
		func(s *settings, v string) (err error) { s.Shards, err = strconv.Atoi(v); return numberError(err) }},
	{"replicas", "3", "with several shards: controllers that have a copy of each in a new cluster; attune shards changes it",
		func(s *settings, v string) (err error) { s.Replicas, err = strconv.Atoi(v); return numberError(err) }},
	{"client-hashing", "", "the clients' list of servers and their hash, memcached://host:port[,host:port...]?hash=ketama: a new cluster places keys where clients send them; attune shards changes it",
		func(s *settings, v string) (err error) {
			if v != "" {
				s.ClientHashing, err = clienthash.Parse(v)
			}
			return err
		}},
	{"hash-tags", "true", "with several shards: keys with the same text in braces are in one shard; the same on all controllers, and fixed once there are shards",
		func(s *settings, v string) error {
			tags, err := boolean(v)
			s.NoHashTags = !tags
			return err
		}},
	{"zone", "", "with several shards: what fails together with this controller, such as a rack; copies are spread over zones",
		func(s *settings, v string) error { s.Zone = v; return nil }},
	{"replace-after", "10m", "with several shards: how long a controller is absent before its copies are made anew on others",
		func(s *settings, v string) (err error) { s.ReplaceAfter, err = userinput.Duration(v); return }},
	{"data-dir", "", "directory for log and state; empty: a restarted controller is a new member (over pebble:///dir the default is dir/state)",
		func(s *settings, v string) error { s.DataDir = v; return nil }},
	{"sync", "os", "durability of the data-dir: os survives a killed process, always (fsync) also a power failure",
		func(s *settings, v string) error { s.Sync = v; return nil }},
	{"consistency", "eventual", "consistency level: linearizable, sequential, causal or eventual",
		func(s *settings, v string) (err error) { s.Level, err = consistency.ParseLevel(v); return }},
	{"keyspaces", "", "prefixes with a level and limits of their own in a new cluster, such as lock: level=linearizable, img: memory=50%; attune keyspace changes them",
		func(s *settings, v string) (err error) { s.Keyspaces, err = keyspace.ParseTable(v); return }},
	{"keyspace-backends", "", "further backends that keyspaces can name, as name=URL, separated by blanks",
		func(s *settings, v string) (err error) { s.KeyspaceBackends, err = namedBackends(v); return }},
	{"max-staleness", "0s", "below linearizable: how old a replica may be that serves a read; 0s means any age",
		func(s *settings, v string) error { return s.Reads.Set("max-staleness", v) }},
	{"when-behind", "ask", "what a read of an older replica does: ask (wait until it has caught up with its peers) or refuse",
		func(s *settings, v string) error { return s.Reads.Set("when-behind", v) }},
	{"fallback", "refuse", "what a read does if its level or max-staleness cannot be kept: refuse, stale (served to meta clients, marked) or local (served)",
		func(s *settings, v string) error { return s.Reads.Set("fallback", v) }},
	{"write-acks", "1", "at causal and eventual: replicas, including this one, that must have a write before it is acknowledged; all means all live ones",
		func(s *settings, v string) (err error) {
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
		func(s *settings, v string) (err error) { s.MaxSkew, err = userinput.Duration(v); return }},
	{"tombstone-max-age", "24h", "at causal and eventual: how long tombstones are kept for an absent controller",
		func(s *settings, v string) (err error) { s.TombstoneMaxAge, err = userinput.Duration(v); return }},
	{"backend", "embedded", "where values are kept: embedded, memcached://host:port[,host:port...], valkey://host:port or pebble:///dir",
		func(s *settings, v string) error { s.Backend = v; return nil }},
	{"warm-from", "", "memcached servers to take over from, memcached://host:port[,host:port...]?hash=modula: misses are fetched there and kept",
		func(s *settings, v string) error { s.WarmFrom = v; return nil }},
	{"repair-rate", "64MiB", "bytes per second fetched from peers for a backend that lost values, and for shards that move; 0 is no limit",
		func(s *settings, v string) (err error) { s.RepairRate, err = userinput.Size(v); return }},
	{"memory-limit", "1GiB", "memory for the index, with the values of embedded or the keys of memcached and valkey; 0 is no limit",
		func(s *settings, v string) (err error) { s.MemoryLimit, err = userinput.Size(v); return }},
	{"eviction", "adaptive", "what a full cache evicts: adaptive (by frequency, recency and size), lru, or none, which rejects writes",
		func(s *settings, v string) (err error) { s.Eviction, err = config.ParseEviction(v); return }},
	{"hot-cache", "64MiB", "memory for frequently read values of an external backend, in addition to memory-limit; 0 disables it",
		func(s *settings, v string) (err error) { s.HotCache, err = userinput.Size(v); return }},
	{"max-item-size", "1MiB", "largest value that a client may store, up to 128MiB",
		func(s *settings, v string) error {
			n, err := userinput.Size(v)
			s.MaxItemSize = int(min(n, math.MaxInt32))
			return err
		}},
	{"max-conns", "10000", "maximum number of client connections",
		func(s *settings, v string) (err error) { s.MaxConns, err = strconv.Atoi(v); return numberError(err) }},
	{"max-conns-per-address", "0", "maximum number of client connections from one address; 0 is no limit",
		func(s *settings, v string) (err error) {
			s.MaxConnsPerAddress, err = strconv.Atoi(v)
			return numberError(err)
		}},
	{"threads", "0", "CPU cores to use, and event loops that serve connections; 0 means all available",
		func(s *settings, v string) (err error) { s.Threads, err = strconv.Atoi(v); return numberError(err) }},
	{"idle-timeout", "0s", "close connections that are idle for this long; 0s means never",
		func(s *settings, v string) (err error) { s.IdleTimeout, err = userinput.Duration(v); return }},
	{"op-timeout", "1s", "how long a command may wait for other controllers or the backend before SERVER_ERROR; 0s means forever",
		func(s *settings, v string) (err error) { s.OpTimeout, err = userinput.Duration(v); return }},
	{"drain-timeout", "10s", "how long a stopping controller lets connections finish",
		func(s *settings, v string) (err error) { s.DrainTimeout, err = userinput.Duration(v); return }},
	{"drain-idle", "0s", "a stopping controller executes commands until its clients have sent none for this long, within drain-timeout; 0s rejects them at once",
		func(s *settings, v string) (err error) { s.DrainIdle, err = userinput.Duration(v); return }},
	{"after-leave", "exit", "what the process does after attune leave: exit, or wait to be stopped (for restart policies such as always)",
		func(s *settings, v string) error {
			s.waitAfterLeave = v == "wait"
			if !s.waitAfterLeave && v != "exit" {
				return fmt.Errorf("want exit or wait, have %q", v)
			}
			return nil
		}},
	{"disable-flush-all", "false", "reject flush_all and flush_prefix",
		func(s *settings, v string) (err error) { s.DisableFlush, err = boolean(v); return }},
	{"disable-dumping", "false", "reject the memcache commands that list keys",
		func(s *settings, v string) (err error) { s.DisableDumping, err = boolean(v); return }},
	{"disable-top", "false", "do not sample keys and clients for attune top and the web page",
		func(s *settings, v string) (err error) { s.DisableTop, err = boolean(v); return }},
	{"disable-watch", "false", "reject the memcache command watch",
		func(s *settings, v string) (err error) { s.DisableWatch, err = boolean(v); return }},
	{"prefix-delimiter", "", "character that ends a prefix in stats detail, which then counts from the start; empty means a colon, and counting only after stats detail on",
		func(s *settings, v string) error {
			if len(v) > 1 {
				return fmt.Errorf("want one character of ASCII, have %q", v)
			}
			s.PrefixDelimiter = v
			return nil
		}},
	{"enable-shutdown", "false", "let clients stop the controller with the shutdown command",
		func(s *settings, v string) (err error) { s.EnableShutdown, err = boolean(v); return }},
	{"enable-faults", "false", "allow attune fault to inject network and clock faults, for tests",
		func(s *settings, v string) (err error) { s.EnableFaults, err = boolean(v); return }},
	{"pprof", "false", "serve /debug/pprof on the admin address",
		func(s *settings, v string) (err error) { s.Pprof, err = boolean(v); return }},
	{"trace-endpoint", "", "URL of an OpenTelemetry collector (OTLP over HTTP) for traces, such as http://127.0.0.1:4318; empty disables tracing",
		func(s *settings, v string) error { s.TraceEndpoint = v; return nil }},
	{"trace-sample", "0.001", "fraction of commands to trace, 0 to 1, decided by the controller that receives the command",
		func(s *settings, v string) (err error) {
			s.TraceSample, err = strconv.ParseFloat(v, 64)
			if err != nil {
				err = fmt.Errorf("want a fraction such as 0.001, have %q", v)
			}
			return err
		}},
	{"log-level", "info", "debug, info, warn or error; can be changed at run time",
		func(s *settings, v string) (err error) {
			s.logLevel, err = zapcore.ParseLevel(v)
			if err != nil || s.logLevel > zapcore.ErrorLevel {
				err = fmt.Errorf("want debug, info, warn or error, have %q", v)
			}
			return
		}},
	{"log-format", "auto", "console, json, or auto: console on a terminal, json elsewhere",
		func(s *settings, v string) error {
			if v != "auto" && v != "console" && v != "json" {
				return fmt.Errorf("want auto, console or json, have %q", v)
			}
			s.logFormat = v
			return nil
		}},
	{"log-sample", "50:500", "first:every: of identical log lines, the first N of each second are written, then one in M; errors always; off writes all",
		func(s *settings, v string) (err error) { s.LogSample, err = logSample(v); return }},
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

// addFlags adds a flag per setting, and --config, to fs.
func addFlags(fs *pflag.FlagSet) {
	for _, s := range allSettings {
		if s.value == "false" {
			fs.VarPF(new(boolFlag), s.key, "", s.usage).NoOptDefVal = "true"
			continue
		}
		fs.String(s.key, s.value, s.usage)
	}
	fs.String("config", "", "file of settings, see config.ini; the environment and flags override it")
}

// load reads and validates the settings. An error names the flag, the variable, or the file and line that caused it.
func load(fs *pflag.FlagSet, environ []string) (settings, error) {
	s, err := readSettings(fs, environ)
	if err != nil {
		return s, err
	}
	if err := s.Validate(); err != nil {
		// The error of Validate begins with the name of the setting; replace that name by the source of the value.
		key, rest, _ := strings.Cut(err.Error(), ": ")
		if _, isSetting := s.from[key]; !isSetting {
			return s, err
		}
		return s, fmt.Errorf("%s: %s", s.source(key), hideLogins(rest))
	}
	return s, s.checkWarmFrom(thisMachine())
}

// readSettings resolves every setting. A flag overrides the environment, which overrides the file, which
// overrides the default.
func readSettings(fs *pflag.FlagSet, environ []string) (settings, error) {
	s := settings{Config: config.Default(), values: make(map[string]string), from: make(map[string]string), client: make(map[string]string)}
	v := viper.New()
	v.SetEnvPrefix("ATTUNE")
	v.SetEnvKeyReplacer(strings.NewReplacer("-", "_"))
	v.AutomaticEnv()
	if err := v.BindPFlags(fs); err != nil {
		return s, err
	}
	file := v.GetString("config")
	s.file = file
	if file != "" {
		var err error
		s.raw, err = os.ReadFile(file)
		if err != nil {
			return s, fmt.Errorf("config: %w", err)
		}
		text := userinput.Text(s.raw)
		s.endsInNewline = strings.HasSuffix(text, "\n")
		var values map[string]any
		s.lines, values, err = parse(file, text)
		if err != nil {
			return s, err
		}
		err = v.MergeConfigMap(values)
		if err != nil {
			return s, fmt.Errorf("%s: %w", file, err)
		}
	}
	env, err := envNames(environ)
	if err != nil {
		return s, err
	}
	for _, st := range allSettings {
		s.from[st.key] = origin(st.key, fs, env, file, s.lines)
		value, err := s.valueOf(&st, v.GetString(st.key), !fs.Changed(st.key))
		if err == nil {
			s.values[st.key] = value
			err = st.set(&s, value)
		}
		if err != nil {
			return s, fmt.Errorf("%s: %s", s.source(st.key), hideLogins(err.Error()))
		}
	}
	if err := s.implyByJoin(thisMachine()); err != nil {
		return s, err
	}
	s.implyByTLSDir()
	for _, key := range clientKeys {
		s.from[key] = origin(key, fs, env, file, s.lines)
		s.client[key], err = s.valueOf(&setting{key: key}, v.GetString(key), true)
		if err != nil {
			return s, fmt.Errorf("%s: %w", s.source(key), err)
		}
	}
	return s, nil
}

// valueOf converts the text of a setting into its value. comments tells whether the text may end in a comment,
// which is the case unless it comes from a flag.
func (s *settings) valueOf(st *setting, text string, comments bool) (value string, err error) {
	whole := st.clean(text)
	if comments {
		text, err = st.withoutComment(text)
		if err != nil {
			return "", err
		}
	}
	value = st.clean(text)
	if path, found := st.pathWithComment(value, whole); found {
		s.warn(st.key, "using %q, with the comment in its name, as it has data; rename it while the controller is stopped", path)
		return whole, nil
	}
	if err := st.checkCharacters(value); err != nil {
		return "", err
	}
	if (st.key == "name" || st.key == "zone") && variable.MatchString(value) {
		s.warn(st.key, "using %q as it is: variables are not expanded", value)
	}
	quoted := quotedLength(strings.TrimSpace(text)) > 0
	return s.expandPaths(st, value, quoted)
}

// warn adds a warning about a setting.
func (s *settings) warn(key, format string, args ...any) {
	s.warnings = append(s.warnings, s.source(key)+": "+fmt.Sprintf(format, args...))
}

// checkKeyspaces rejects keyspaces that would match none of the intended keys or users. If an existing cluster
// may already have these keyspaces, it only warns, so that the controller can rejoin that cluster.
func (s *settings) checkKeyspaces() error {
	if len(s.Keyspaces) == 0 {
		return nil
	}
	mistake := s.KeyspacesMistake(s.values["keyspaces"])
	if mistake == nil {
		return nil
	}
	if !controller.ClusterExists(&s.Config) {
		return fmt.Errorf("%s: %w", s.source("keyspaces"), mistake)
	}
	s.warn("keyspaces", "%v; attune keyspace changes those of a running cluster", mistake)
	return nil
}

// source formats the source of key's value as the prefix of an error or a warning.
func (s *settings) source(key string) string {
	switch from := s.from[key]; {
	case from == "default":
		return "--" + key + " (default)"
	case from == "join" || from == "tls-dir":
		return key + " (by " + from + ")"
	case s.file != "" && strings.HasPrefix(from, s.file+":"):
		return from + ": " + key
	default:
		return from
	}
}

// origin determines where key's value comes from: a flag, a variable, a line of the file, or the default.
func origin(key string, fs *pflag.FlagSet, env map[string]bool, file string, lines settingLines) string {
	switch {
	case fs.Changed(key):
		return "--" + key
	case env[envName(key)]:
		return envName(key)
	case lines.set[key] > 0:
		return fmt.Sprintf("%s:%d", file, lines.set[key])
	}
	return "default"
}

// envName returns the environment variable for a setting, such as ATTUNE_DATA_DIR for data-dir.
func envName(key string) string {
	return "ATTUNE_" + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

// clientEnv returns the ATTUNE_CLIENT_ variable for a flag of client commands. Controllers have flags of the
// same name that need different values, and an operator may run both from one shell.
func clientEnv(key string) string { return envName("client-" + key) }

// envNames returns the ATTUNE_ variables that are set. A variable whose name is close to a setting's is
// rejected as a typo. Other unknown variables are ignored, as Kubernetes sets some for a service called attune.
func envNames(environ []string) (map[string]bool, error) {
	set := make(map[string]bool)
	valid := []string{"config"}
	for _, st := range allSettings {
		valid = append(valid, st.key)
	}
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		if !strings.HasPrefix(name, "ATTUNE_") || value == "" {
			continue
		}
		set[name] = true
		if near := userinput.Nearest(strings.TrimPrefix(name, "ATTUNE_"), valid); near != "" && envName(near) != name {
			return nil, fmt.Errorf("%s: no such setting; did you mean %s?", name, envName(near))
		}
	}
	return set, nil
}

// settingLines records which settings a file has.
type settingLines struct {
	set       map[string]int   // the line number of each setting, from 1
	mentioned map[string][]int // these lines, and those that are commented out, as in # name = n1
}

// parse finds the lines and values of the settings in a flat INI file, and rejects unknown settings.
func parse(file, text string) (lines settingLines, values map[string]any, err error) {
	lines = settingLines{set: make(map[string]int), mentioned: make(map[string][]int)}
	values = make(map[string]any)
	valid := slices.Clone(clientKeys)
	for _, st := range allSettings {
		valid = append(valid, st.key)
	}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		if line[0] == '#' || line[0] == ';' {
			key, _, found := strings.Cut(strings.TrimLeft(line, "#; \t"), "=")
			key = strings.TrimSpace(key)
			if found && slices.Contains(valid, key) {
				lines.mentioned[key] = append(lines.mentioned[key], i+1)
			}
			continue
		}
		at := fmt.Sprintf("%s:%d", file, i+1)
		if line[0] == '[' {
			return settingLines{}, nil, fmt.Errorf("%s: sections are not used here; write key = value", at)
		}
		key, value, found := strings.Cut(line, "=")
		key = strings.TrimSpace(key)
		if !found || strings.Contains(key, "://") { // the = of a URL's option does not count
			return settingLines{}, nil, fmt.Errorf("%s: want key = value, have %q", at, withoutPassword(line))
		}
		if !slices.Contains(valid, key) {
			hint := "attune serve --help lists them"
			if near := userinput.Nearest(key, valid); near != "" {
				hint = fmt.Sprintf("did you mean %q?", near)
			}
			return settingLines{}, nil, fmt.Errorf("%s: unknown setting %q; %s", at, key, hint)
		}
		if first := lines.set[key]; first > 0 {
			return settingLines{}, nil, fmt.Errorf("%s: %q was already set in line %d", at, key, first)
		}
		lines.set[key], values[key] = i+1, value
		lines.mentioned[key] = append(lines.mentioned[key], i+1)
	}
	return lines, values, nil
}

// suggestFlag adds the most similar flag to the error for an unknown one.
func suggestFlag(cmd *cobra.Command, err error) error {
	name, ok := strings.CutPrefix(err.Error(), "unknown flag: --")
	if !ok {
		return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
	}
	var valid []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { valid = append(valid, f.Name) })
	if near := userinput.Nearest(name, valid); near != "" {
		return fmt.Errorf("%w; did you mean --%s? See %s --help", err, near, cmd.CommandPath())
	}
	return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
}
