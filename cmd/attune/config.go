package main

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/spf13/viper"
	"go.uber.org/zap/zapcore"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/typed"
)

// settings is the configuration of `attune serve`.
type settings struct {
	controller.Config
	logLevel  zapcore.Level
	logFormat string            // auto, console or json
	waits     bool              // after-leave = wait
	values    map[string]string // the text of every setting
	from      map[string]string // its source: a flag, a variable, a line of the file, or default
	file      string            // configuration file; empty if there is none
	raw       []byte            // content of file
	lines     map[string]int    // line numbers of its settings; negative if commented out
	ended     bool              // file ends with a line end
	// listening, if not nil, is called once clients are served, with their addresses.
	listening func(addrs []string)
}

// setting is one setting. Its key is a flag, a line of config.ini and, in upper case with
// underscores, an ATTUNE_ variable.
type setting struct {
	key   string
	value string // default
	usage string
	set   func(s *settings, value string) error
}

// allSettings is in the order of config.ini and of the table in docs/settings.md, which a test
// compares with it.
var allSettings = []setting{
	{"name", "n1", "name of this controller, unique in its cluster",
		func(s *settings, v string) error { s.Name = v; return nil }},
	{"listen", "127.0.0.1:8000", "addresses for memcache clients, comma-separated: host:port or unix:/path; with tls: in front for TLS, mtls: for TLS with client certificates; ?read=LEVEL behind one sets the level of its reads",
		func(s *settings, v string) error { s.Listen = list(v); return nil }},
	{"auth-file", "", "file with the users that clients must log in as, name:password a line; empty: no login",
		func(s *settings, v string) error { s.AuthFile = v; return nil }},
	{"tls-auth-clients", "no", "whether clients at a tls: address need a certificate from tls-ca: no, optional or yes",
		func(s *settings, v string) error {
			i := slices.Index(words["tls-auth-clients"], v)
			if i < 0 {
				return fmt.Errorf("want no, optional or yes, have %q", v)
			}
			s.TLSClients = controller.TLSClients(i)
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
			if s.Admin = v; v == "off" {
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
	{"tls-cert", "", "file with the TLS certificate of this controller, and intermediate ones, in PEM format; read again when it changes",
		func(s *settings, v string) error { s.TLS.Cert = v; return nil }},
	{"tls-key", "", "file with the key of tls-cert; empty: it is in the same file",
		func(s *settings, v string) error { s.TLS.Key = v; return nil }},
	{"tls-ca", "", "file with the CA certificates that those of clients and other controllers must lead to",
		func(s *settings, v string) error { s.TLS.CA = v; return nil }},
	{"admin-tls", "off", "TLS at the admin address: off, accept (TLS and plain text), require, or mutual (require client certificates, too)",
		func(s *settings, v string) (err error) {
			s.AdminTLS.Mode, err = tlsMode(v, controller.TLSMutual)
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
	{"join", "", "gossip addresses of other controllers, comma-separated; may include this one",
		func(s *settings, v string) error { s.Join = list(v); return nil }},
	{"expect", "1", "number of controllers required to bootstrap a new cluster",
		func(s *settings, v string) (err error) { s.Expect, err = strconv.Atoi(v); return plain(err) }},
	{"shards", "1", "parts into which a new cluster divides its keys, the same on all controllers; 1: every controller has all keys",
		func(s *settings, v string) (err error) { s.Shards, err = strconv.Atoi(v); return plain(err) }},
	{"replicas", "3", "with several shards: controllers that have a copy of each in a new cluster; attune shards changes it",
		func(s *settings, v string) (err error) { s.Replicas, err = strconv.Atoi(v); return plain(err) }},
	{"zone", "", "with several shards: what fails together with this controller, such as a rack; copies are spread over zones",
		func(s *settings, v string) error { s.Zone = v; return nil }},
	{"replace-after", "10m", "with several shards: how long a controller is absent before its copies are made anew on others",
		func(s *settings, v string) (err error) { s.ReplaceAfter, err = duration(v); return }},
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
			if s.WriteAcks, err = strconv.Atoi(v); err != nil {
				err = fmt.Errorf("want a whole number or all, have %q", v)
			}
			return err
		}},
	{"max-skew", "5s", "at causal and eventual: a controller whose clock is further ahead of the median rejects writes",
		func(s *settings, v string) (err error) { s.MaxSkew, err = duration(v); return }},
	{"tombstone-max-age", "24h", "at causal and eventual: how long tombstones are kept for an absent controller",
		func(s *settings, v string) (err error) { s.TombstoneMaxAge, err = duration(v); return }},
	{"backend", "embedded", "where values are kept: embedded, memcached://host:port[,host:port...], valkey://host:port or pebble:///dir",
		func(s *settings, v string) error { s.Backend = v; return nil }},
	{"warm-from", "", "memcached servers to take over from, memcached://host:port[,host:port...]?hash=modula: misses are fetched there and kept",
		func(s *settings, v string) error { s.WarmFrom = v; return nil }},
	{"repair-rate", "64MiB", "bytes per second fetched from peers for a backend that lost values, and for shards that move; 0 is no limit",
		func(s *settings, v string) (err error) { s.RepairRate, err = typed.Size(v); return }},
	{"memory-limit", "1GiB", "memory for the index and embedded values; 0 is no limit",
		func(s *settings, v string) (err error) { s.MemoryLimit, err = typed.Size(v); return }},
	{"hot-cache", "64MiB", "memory for frequently read values of an external backend, in addition to memory-limit; 0 disables it",
		func(s *settings, v string) (err error) { s.HotCache, err = typed.Size(v); return }},
	{"max-item-size", "1MiB", "largest value that a client may store, up to 128MiB",
		func(s *settings, v string) error {
			n, err := typed.Size(v)
			s.MaxItemSize = int(min(n, math.MaxInt32))
			return err
		}},
	{"max-conns", "10000", "maximum number of client connections",
		func(s *settings, v string) (err error) { s.MaxConns, err = strconv.Atoi(v); return plain(err) }},
	{"max-conns-per-address", "0", "maximum number of client connections from one address; 0 is no limit",
		func(s *settings, v string) (err error) {
			s.MaxConnsPerAddress, err = strconv.Atoi(v)
			return plain(err)
		}},
	{"threads", "0", "CPU cores to use, and event loops that serve connections; 0 means all available",
		func(s *settings, v string) (err error) { s.Threads, err = strconv.Atoi(v); return plain(err) }},
	{"idle-timeout", "0s", "close connections that are idle for this long; 0s means never",
		func(s *settings, v string) (err error) { s.IdleTimeout, err = duration(v); return }},
	{"op-timeout", "1s", "how long a command may wait for other controllers or the backend before SERVER_ERROR; 0s means forever",
		func(s *settings, v string) (err error) { s.OpTimeout, err = duration(v); return }},
	{"drain-timeout", "10s", "how long a stopping controller lets connections finish",
		func(s *settings, v string) (err error) { s.DrainTimeout, err = duration(v); return }},
	{"drain-idle", "0s", "a stopping controller executes commands until its clients have sent none for this long, within drain-timeout; 0s rejects them at once",
		func(s *settings, v string) (err error) { s.DrainIdle, err = duration(v); return }},
	{"after-leave", "exit", "what the process does after attune leave: exit, or wait to be stopped (for restart policies such as always)",
		func(s *settings, v string) error {
			if s.waits = v == "wait"; !s.waits && v != "exit" {
				return fmt.Errorf("want exit or wait, have %q", v)
			}
			return nil
		}},
	{"disable-flush-all", "false", "reject flush_all and flush_prefix",
		func(s *settings, v string) (err error) { s.DisableFlush, err = boolean(v); return }},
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
			if s.TraceSample, err = strconv.ParseFloat(v, 64); err != nil {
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

// tlsMode validates a TLS mode: one of those for all ports, or of more.
func tlsMode(v string, more ...string) (string, error) {
	modes := append([]string{controller.TLSOff, controller.TLSAccept, controller.TLSRequire}, more...)
	if !slices.Contains(modes, v) {
		return "", fmt.Errorf("want %s or %s, have %q", strings.Join(modes[:len(modes)-1], ", "), modes[len(modes)-1], v)
	}
	return v, nil
}

func logSample(v string) (s controller.LogSample, err error) {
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

func list(v string) []string {
	var out []string
	for part := range strings.SplitSeq(v, ",") {
		if part = unquote(part); part != "" {
			out = append(out, part)
		}
	}
	return out
}

// unquote removes blanks and one pair of quotes around a value.
func unquote(v string) string {
	v = strings.TrimSpace(v)
	for _, q := range [][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"“", "”"}, {"‘", "’"}} {
		inner, opened := strings.CutPrefix(v, q[0])
		inner, closed := strings.CutSuffix(inner, q[1])
		if opened && closed && !strings.Contains(inner, q[0]) {
			return strings.TrimSpace(inner)
		}
	}
	return v
}

// words are the valid values of settings with a fixed set of values. Their case is ignored.
var words = map[string][]string{
	"admin": {"off"}, "sync": {"os", "always"}, "write-acks": {"all"}, "backend": {"embedded"},
	"admin-tls": {"off", "accept", "require", "mutual"}, "peer-tls": {"off", "accept", "require"},
	"consistency": {"linearizable", "linearizability", "sequential", "causal", "eventual"},
	"log-level":   {"debug", "info", "warn", "error"}, "log-format": {"auto", "console", "json"}, "log-sample": {"off"},
	"when-behind": {"ask", "refuse"}, "fallback": {"refuse", "stale", "local"},
	"tls-auth-clients": {"no", "optional", "yes"}, // in the order of controller.TLSClients
}

// clean returns the canonical form of a setting's text.
func (st *setting) clean(v string) string {
	v = unquote(v)
	of := words[st.key]
	if st.value == "false" {
		of = []string{"true", "false"}
	}
	if scheme, rest, ok := strings.Cut(v, "://"); ok {
		v = strings.ToLower(scheme) + "://" + rest
	}
	for _, word := range of {
		if strings.EqualFold(v, word) {
			return word
		}
	}
	return v
}

func duration(v string) (time.Duration, error) {
	d, err := time.ParseDuration(v)
	if err != nil {
		return 0, fmt.Errorf("want a duration such as 500ms or 10s, have %q", v)
	}
	return d, nil
}

func boolean(v string) (bool, error) {
	b, err := strconv.ParseBool(v)
	if err != nil {
		return false, fmt.Errorf("want true or false, have %q", v)
	}
	return b, nil
}

// plain removes strconv's prefix from its errors.
func plain(err error) error {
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
			fs.Bool(s.key, false, s.usage)
			continue
		}
		fs.String(s.key, s.value, s.usage)
	}
	fs.String("config", "", "file of settings, see config.ini; the environment and flags override it")
}

// load resolves every setting: flag before environment before file before default. An error has
// the flag, variable, or file and line that it concerns.
func load(fs *pflag.FlagSet, environ []string) (settings, error) {
	s := settings{Config: controller.Default(), values: make(map[string]string), from: make(map[string]string)}
	v := viper.New()
	v.SetEnvPrefix("ATTUNE")
	v.SetEnvKeyReplacer(strings.NewReplacer("-", "_"))
	v.AutomaticEnv()
	if err := v.BindPFlags(fs); err != nil {
		return s, err
	}
	file := v.GetString("config")
	if s.file = file; file != "" {
		var err error
		if s.raw, err = os.ReadFile(file); err != nil {
			return s, fmt.Errorf("config: %w", err)
		}
		text := typed.Text(s.raw)
		s.ended = strings.HasSuffix(text, "\n")
		var values map[string]any
		if s.lines, values, err = parse(file, text); err != nil {
			return s, err
		}
		if err = v.MergeConfigMap(values); err != nil {
			return s, fmt.Errorf("%s: %w", file, err)
		}
	}
	env, err := envNames(environ)
	if err != nil {
		return s, err
	}
	for _, st := range allSettings {
		s.values[st.key] = st.clean(v.GetString(st.key))
		s.from[st.key] = origin(st.key, fs, env, file, s.lines)
		if err := st.set(&s, s.values[st.key]); err != nil {
			return s, fmt.Errorf("%s: %w", s.source(st.key), err)
		}
	}
	if err := s.Validate(); err != nil {
		// The error of Validate has the setting; add its source.
		key, rest, _ := strings.Cut(err.Error(), ": ")
		return s, fmt.Errorf("%s: %s", s.source(key), rest)
	}
	return s, nil
}

// source returns the source of key's value, for an error.
func (s *settings) source(key string) string {
	switch from := s.from[key]; {
	case from == "default":
		return "--" + key + " (default)"
	case s.file != "" && strings.HasPrefix(from, s.file+":"):
		return from + ": " + key
	default:
		return from
	}
}

// origin returns the source of key's value.
func origin(key string, fs *pflag.FlagSet, env map[string]bool, file string, lines map[string]int) string {
	switch {
	case fs.Changed(key):
		return "--" + key
	case env[envName(key)]:
		return envName(key)
	case lines[key] > 0:
		return fmt.Sprintf("%s:%d", file, lines[key])
	}
	return "default"
}

func envName(key string) string {
	return "ATTUNE_" + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

// clientEnv returns the variable for a flag that clients and controllers share with different
// values: a shell for operators may also start controllers.
func clientEnv(key string) string { return envName("client-" + key) }

// envNames returns the ATTUNE_ variables that are set. One that is similar to a setting is
// rejected as a typing error. Others are ignored, as Kubernetes sets some for a service called
// attune.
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
		if near := typed.Nearest(strings.TrimPrefix(name, "ATTUNE_"), valid); near != "" && envName(near) != name {
			return nil, fmt.Errorf("%s: no such setting; did you mean %s?", name, envName(near))
		}
	}
	return set, nil
}

// parse finds the lines and values of the settings in a flat INI file, and rejects unknown
// settings. For those that are commented out, as in # name = n1, the line number is negative.
func parse(file, text string) (lines map[string]int, values map[string]any, err error) {
	lines, values = make(map[string]int), make(map[string]any)
	var valid []string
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
			if key = strings.TrimSpace(key); found && lines[key] == 0 && slices.Contains(valid, key) {
				lines[key] = -i - 1
			}
			continue
		}
		at := fmt.Sprintf("%s:%d", file, i+1)
		if line[0] == '[' {
			return nil, nil, fmt.Errorf("%s: sections are not used here; write key = value", at)
		}
		key, value, found := strings.Cut(line, "=")
		key = strings.TrimSpace(key)
		if !found {
			return nil, nil, fmt.Errorf("%s: want key = value, have %q", at, line)
		}
		if !slices.Contains(valid, key) {
			hint := "attune serve --help lists them"
			if near := typed.Nearest(key, valid); near != "" {
				hint = fmt.Sprintf("did you mean %q?", near)
			}
			return nil, nil, fmt.Errorf("%s: unknown setting %q; %s", at, key, hint)
		}
		if first := lines[key]; first > 0 {
			return nil, nil, fmt.Errorf("%s: %q was already set in line %d", at, key, first)
		}
		lines[key], values[key] = i+1, value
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
	if near := typed.Nearest(name, valid); near != "" {
		return fmt.Errorf("%w; did you mean --%s? See %s --help", err, near, cmd.CommandPath())
	}
	return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
}
