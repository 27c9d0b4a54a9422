package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/typed"
)

// memcachedFlag is an option of memcached, as in the man page and memcached.c of 1.6.45, and
// its equivalent in attune.
type memcachedFlag struct {
	short, long string
	value       string // its default; "false": a boolean option
	usage       string
	// One of these: a setting of serve and, if its values differ, their translation; why the
	// option is ignored; why it is rejected.
	key       string
	translate func(value string) string
	ignored   string
	refused   string
}

// noMeaning is for options of memcached's memory management or event loop.
const noMeaning = "has no meaning here"

var memcachedFlags = []memcachedFlag{
	{short: "p", long: "port", value: "11211", usage: "TCP port to listen on; -1 for any free one"},
	{short: "l", long: "listen", value: "0.0.0.0", usage: "addresses to listen on, host or host:port, comma-separated"},
	{short: "s", long: "unix-socket", usage: "Unix socket to listen on, instead of TCP"},
	{short: "a", long: "unix-mask", value: "700", usage: "access mask of the Unix socket, in octal"},
	{short: "u", long: "user", usage: "user to run as, when started as root"},
	{short: "P", long: "pidfile", usage: "file to write the process id to"},
	{short: "m", long: "memory-limit", value: "64", usage: "memory for index and values, in megabytes", key: "memory-limit", translate: megabytes},
	{short: "c", long: "conn-limit", value: "1024", usage: "maximum number of client connections", key: "max-conns"},
	{short: "t", long: "threads", value: "0", usage: "number of event loops; 0 means one for each core", key: "threads"},
	{short: "I", long: "max-item-size", value: "1m", usage: "largest value that a client may store", key: "max-item-size"},
	{short: "F", long: "disable-flush-all", value: "false", usage: "reject flush_all", key: "disable-flush-all"},
	{short: "A", long: "enable-shutdown", value: "false", usage: "let clients stop the process with the shutdown command", key: "enable-shutdown"},
	{short: "o", long: "extended", usage: "comma-separated extended options: idle_timeout=SECONDS is honored, those of memcached's memory management are ignored"},

	{short: "Y", long: "auth-file", usage: "file with users and passwords, for the text protocol and SASL", key: "auth-file"},
	{short: "S", long: "enable-sasl", value: "false", usage: "have clients log in as a user in the file of -Y, or of the variable MEMCACHED_SASL_PWDB"},
	{short: "Z", long: "enable-ssl", value: "false", usage: "use TLS at all addresses without notls: in front; see -o ssl_chain_cert and ssl_key"},

	{short: "U", long: "udp-port", value: "0", usage: "must be 0"},
	{short: "k", long: "lock-memory", value: "false", ignored: noMeaning},
	{short: "r", long: "enable-coredumps", value: "false", ignored: noMeaning},
	{short: "f", long: "slab-growth-factor", ignored: noMeaning},
	{short: "n", long: "slab-min-size", ignored: noMeaning},
	{short: "L", long: "enable-largepages", value: "false", ignored: noMeaning},
	{short: "R", long: "max-reqs-per-event", ignored: noMeaning},
	{short: "b", long: "listen-backlog", ignored: "is the maximum of the system (net.core.somaxconn)"},
	{short: "B", long: "protocol", ignored: "all protocols are accepted on one port"},
	{short: "C", long: "disable-cas", value: "false", ignored: "every item has a cas value"},
	{short: "W", long: "disable-watch", value: "false", ignored: "there is no watch command for clients"},

	{short: "d", long: "daemon", value: "false", refused: "attune stays in the foreground: use systemd, or an & and nohup"},
	{short: "M", long: "disable-evictions", value: "false", refused: "attune always evicts when memory-limit is reached"},
	{short: "X", long: "disable-dumping", value: "false", refused: "clients can always list keys"},
	{short: "e", long: "memory-file", refused: "use --data-dir DIR, which keeps items across restarts"},
	{short: "D", long: "prefix-delimiter", refused: "there are no statistics by prefix"},
}

// minMemory is the smallest memory-limit, in megabytes.
const minMemory = 8

// tlsPrefix returns the prefix of an address at which clients speak TLS; "" for others.
func tlsPrefix(addr string) string {
	for _, prefix := range []string{"tls:", "btls:", "mtls:"} {
		if strings.HasPrefix(addr, prefix) {
			return prefix
		}
	}
	return ""
}

// megabytes adds the unit that memcached assumes for a number.
func megabytes(v string) string {
	if strings.Trim(v, "0123456789") == "" {
		return v + "MiB"
	}
	return v
}

func newMemcachedCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "memcached",
		Short: "Start a controller with the command line of memcached",
		Long: `Memcached starts a controller with the options, defaults and units of memcached. Options that
have no meaning here are ignored with a note; those that cannot be honored are rejected. attune does
the same when it is called under the name memcached.

All long flags of attune serve work, too. With --join and the addresses of all controllers, the same
command line on each machine makes a cluster. --admin ADDRESS adds the web page and metrics.`,
		Example: `  attune memcached -m 4096 -c 4096 -p 11211 -l 10.0.0.1 -I 5m -t 4
  attune memcached -m 4096 -l 10.0.0.1 --join 10.0.0.1,10.0.0.2,10.0.0.3 --consistency causal`,
		Args: cobra.NoArgs,
	}
	fs := cmd.Flags()
	for _, f := range memcachedFlags {
		usage := cmp.Or(f.usage, "ignored: "+f.ignored)
		if f.refused != "" {
			usage = "rejected: " + f.refused
		}
		switch {
		case f.short == "l":
			fs.StringArrayP(f.long, f.short, []string{f.value}, usage)
		case f.short == "o":
			fs.StringArrayP(f.long, f.short, nil, usage)
		case f.value == "false":
			fs.BoolP(f.long, f.short, false, usage)
		default:
			fs.StringP(f.long, f.short, f.value, usage)
		}
	}
	verbose := fs.CountP("verbose", "v", "log more: -vv logs at level debug")
	own := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	addFlags(own)
	own.VisitAll(func(f *pflag.Flag) {
		if fs.Lookup(f.Name) == nil {
			f.Hidden = true // they are in attune serve --help
			fs.AddFlag(f)
		}
	})
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		run, notes, err := fromMemcached(fs)
		if err != nil {
			return err
		}
		if *verbose > 1 {
			run["log-level"] = cmp.Or(run["log-level"], "debug")
		}
		for _, note := range notes {
			fmt.Fprintln(cmd.ErrOrStderr(), "attune:", note)
		}
		serving := pflag.NewFlagSet("serve", pflag.ContinueOnError)
		addFlags(serving)
		for key, value := range run {
			if err := serving.Set(key, value); err != nil {
				return err
			}
		}
		mask, err := strconv.ParseUint(fs.Lookup("unix-mask").Value.String(), 8, 9)
		if err != nil {
			return errors.New("-a: want an access mask in octal, such as 700")
		}
		if fs.Lookup("unix-socket").Value.String() == "" {
			mask = 0o755 // the mask is for the socket
		}
		if err := become(fs.Lookup("user").Value.String(), int(mask)); err != nil {
			return err
		}
		if file := fs.Lookup("pidfile").Value.String(); file != "" {
			if err := os.WriteFile(file, fmt.Appendln(nil, os.Getpid()), 0o644); err != nil {
				return fmt.Errorf("-P: %w", err)
			}
			defer os.Remove(file)
		}
		read := func() (settings, error) { return load(serving, os.Environ()) }
		s, err := read()
		if err != nil {
			return err
		}
		if file := os.Getenv("MEMCACHED_PORT_FILENAME"); file != "" {
			s.listening = func(addrs []string) {
				if err := writePorts(file, addrs); err != nil {
					s.Log.Warn("the file with the ports could not be written", zap.Error(err))
				}
			}
		}
		return serve(s, read)
	}
	return cmd
}

// writePorts writes the TCP ports to a file, in memcached's format. Test suites of clients have it
// listen on any free port, and wait for this file.
func writePorts(file string, addrs []string) error {
	var lines []byte
	for _, addr := range addrs {
		host, port, err := net.SplitHostPort(addr[len(tlsPrefix(addr)):])
		if err != nil || strings.HasPrefix(addr, "unix:") {
			continue
		}
		family := "INET"
		if strings.Contains(host, ":") {
			family = "INET6"
		}
		lines = fmt.Appendf(lines, "TCP %s: %s\n", family, port)
	}
	if err := os.WriteFile(file+".lck", lines, 0o644); err != nil {
		return err
	}
	return os.Rename(file+".lck", file)
}

// fromMemcached translates flags of memcached into settings of serve, and returns notes on the
// ignored ones.
func fromMemcached(fs *pflag.FlagSet) (run map[string]string, notes []string, err error) {
	run = make(map[string]string)
	fs.Visit(func(f *pflag.Flag) { run[f.Name] = f.Value.String() })
	for _, f := range memcachedFlags {
		given, value := fs.Changed(f.long), fs.Lookup(f.long).Value.String()
		delete(run, f.long)
		switch {
		case f.key != "":
			if f.translate != nil {
				value = f.translate(value)
			}
			run[f.key] = value
		case given && f.refused != "":
			return nil, nil, fmt.Errorf("-%s: %s", f.short, f.refused)
		case given && f.ignored != "":
			notes = append(notes, fmt.Sprintf("ignored -%s: %s", f.short, f.ignored))
		}
	}
	delete(run, "verbose")
	if fs.Lookup("udp-port").Value.String() != "0" {
		return nil, nil, errors.New("-U: UDP is not supported: leave it out, or use 0")
	}
	if fs.Changed("enable-sasl") && run["auth-file"] == "" {
		if run["auth-file"] = os.Getenv("MEMCACHED_SASL_PWDB"); run["auth-file"] == "" {
			return nil, nil, errors.New("-S: use -Y FILE, whose users can also log in by SASL; a database of saslpasswd2 cannot be read")
		}
	}
	if size, err := strconv.Atoi(fs.Lookup("memory-limit").Value.String()); err == nil && 0 < size && size < minMemory {
		run["memory-limit"] = megabytes(strconv.Itoa(minMemory))
		notes = append(notes, fmt.Sprintf("-m %d is too little: using %d", size, minMemory))
	}
	options, _ := fs.GetStringArray("extended")
	more, err := extended(run, strings.Join(options, ","))
	if err != nil {
		return nil, nil, err
	}
	if fs.Changed("enable-ssl") && run["disable-tls-resumption"] == "" {
		run["disable-tls-resumption"] = "true" // memcached's default
	}
	port, socket := fs.Lookup("port").Value.String(), fs.Lookup("unix-socket").Value.String()
	switch {
	case port == "-1":
		port = "0"
	case port == "0" && socket == "":
		return nil, nil, errors.New("-p 0 disables TCP: use -s PATH as well, or -p -1 for any free port")
	}
	hosts, _ := fs.GetStringArray("listen")
	listen, err := memcachedAddrs(hosts, port, fs.Changed("enable-ssl"))
	if err != nil {
		return nil, nil, err
	}
	run["listen"] = strings.Join(listen, ",")
	if socket != "" {
		run["listen"] = "unix:" + socket
	}
	if run["admin"] == "" {
		run["admin"] = "off" // several servers on one machine may have only different client ports
	}
	if run["join"] != "" {
		joinAsMemcached(run, listen[0][len(tlsPrefix(listen[0])):])
	}
	return run, append(notes, more...), nil
}

// memcachedAddrs returns the addresses for -l, -p and -Z.
func memcachedAddrs(hosts []string, port string, secure bool) (addrs []string, err error) {
	for _, host := range strings.Split(strings.Join(hosts, ","), ",") {
		host, plain := strings.CutPrefix(host, "notls:")
		tls := tlsPrefix(host) // btls: or mtls:, regardless of -o ssl_verify_mode
		host = host[len(tls):]
		switch {
		case tls != "" && !secure:
			return nil, fmt.Errorf("-l %s%s: %s needs -Z", tls, host, tls)
		case tls == "" && secure && !plain:
			tls = "tls:"
		}
		if strings.Contains(host, "proto[") || strings.Contains(host, "tag") && strings.Count(host, ":") > 1 {
			return nil, fmt.Errorf("-l %s: want host or host:port; all protocols are accepted on one port", host)
		}
		if _, _, err := net.SplitHostPort(host); err == nil {
			addrs = append(addrs, tls+host)
			continue
		}
		addrs = append(addrs, tls+net.JoinHostPort(strings.Trim(host, "[]"), port))
	}
	return addrs, nil
}

// joinAsMemcached makes controllers with the same command line on several machines form a
// cluster. They differ only in the address of the listener, or the name of the machine.
func joinAsMemcached(run map[string]string, listen string) {
	seeds := list(run["join"])
	for i, seed := range seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			seeds[i] = net.JoinHostPort(strings.Trim(seed, "[]"), "7946")
		}
	}
	run["join"] = strings.Join(seeds, ",")
	host, port, _ := net.SplitHostPort(listen)
	name := host
	if name == "0.0.0.0" || name == "::" || name == "" {
		name, _ = os.Hostname()
	}
	for key, value := range map[string]string{
		"name": name + "-" + port, "expect": strconv.Itoa(len(seeds)),
		"peer": net.JoinHostPort(host, "7400"), "gossip": net.JoinHostPort(host, "7946"),
	} {
		if run[key] == "" {
			run[key] = value
		}
	}
}

// extended parses the suboptions of -o.
func extended(run map[string]string, options string) (notes []string, err error) {
	for _, option := range strings.Split(options, ",") {
		name, value, _ := strings.Cut(option, "=")
		switch {
		case name == "":
		case name == "idle_timeout":
			run["idle-timeout"] = value + "s"
		case strings.HasPrefix(name, "ext_"):
			return nil, fmt.Errorf("-o %s: use --backend pebble:///DIR, which keeps values on disk", name)
		case memcachedTLS[name] != "":
			run[memcachedTLS[name]] = value
		case name == "ssl_verify_mode":
			modes := map[string]string{"0": "no", "1": "optional", "2": "yes", "3": "yes"}
			if run["tls-auth-clients"] = modes[value]; modes[value] == "" {
				return nil, fmt.Errorf("-o %s: want 0 to 3, have %q", name, value)
			}
		case name == "ssl_session_cache":
			run["disable-tls-resumption"] = "false"
		case option == "ssl_min_version=2": // TLS 1.2
		case name == "ssl_ciphers", name == "ssl_min_version":
			return nil, fmt.Errorf("-o %s: TLS 1.2 and newer are supported, with secure ciphers only", name)
		case strings.HasPrefix(name, "proxy_"):
			return nil, fmt.Errorf("-o %s: use --backend memcached://HOST:PORT", name)
		case slices.Contains(extendedIgnored, strings.TrimPrefix(name, "no_")):
			notes = append(notes, fmt.Sprintf("ignored -o %s: %s", name, noMeaning))
		default:
			if near := typed.Nearest(name, append([]string{"idle_timeout"}, extendedIgnored...)); near != "" {
				return nil, fmt.Errorf("-o %s: memcached has no such option; did you mean %s?", name, near)
			}
			return nil, fmt.Errorf("-o %s: memcached has no such option", name)
		}
	}
	return notes, nil
}

// memcachedTLS are the suboptions of -o with an equivalent setting.
var memcachedTLS = map[string]string{"ssl_chain_cert": "tls-cert", "ssl_key": "tls-key", "ssl_ca_cert": "tls-ca"}

// extendedIgnored are suboptions of -o for memcached's memory management and threads.
var extendedIgnored = []string{
	"maxconns_fast", "hashpower", "hashexpand", "tail_repair_time", "hash_algorithm", "lru_crawler", "lru_crawler_sleep",
	"lru_crawler_tocrawl", "read_buf_mem_limit", "resp_obj_mem_limit", "lru_maintainer", "hot_lru_pct", "warm_lru_pct",
	"hot_max_factor", "warm_max_factor", "temporary_ttl", "slab_chunk_max", "slab_reassign", "slab_automove",
	"slab_automove_freeratio", "slab_automove_window", "watcher_logbuf_size", "worker_logbuf_size", "track_sizes",
	"modern", "sock_cookie_id", "drop_privileges", "relaxed_privileges", "inline_ascii_resp",
	"ssl_keyformat", "ssl_wbuf_size", "ssl_kernel_tls",
}

// legacyArgs translates a command line of attune's predecessor in Python: -cons LEVEL -kvh HOST
// -kvp PORT -p PORT, and -cli -i HOST -p PORT.
func legacyArgs(args []string) []string {
	given := make(map[string]string)
	for i := 0; i < len(args); i++ {
		switch args[i] {
		case "-cli":
			given[args[i]] = "yes"
		case "-cons", "-kvh", "-kvp", "-i", "-p":
			if i++; i == len(args) {
				return args
			}
			given[args[i-1]] = args[i]
		default:
			return args
		}
	}
	host, port := cmp.Or(given["-i"], "127.0.0.1"), cmp.Or(given["-p"], "8000")
	switch {
	case given["-cli"] != "":
		return []string{"cli", "--server", net.JoinHostPort(host, port)}
	case given["-cons"] == "" && given["-kvh"] == "" && given["-kvp"] == "":
		return args
	}
	out := []string{"serve", "--listen", net.JoinHostPort("0.0.0.0", port)}
	if level := given["-cons"]; level != "" {
		out = append(out, "--consistency", level)
	}
	if given["-kvh"] != "" || given["-kvp"] != "" {
		out = append(out, "--backend", "memcached://"+net.JoinHostPort(cmp.Or(given["-kvh"], "127.0.0.1"), cmp.Or(given["-kvp"], "11211")))
	}
	return out
}
