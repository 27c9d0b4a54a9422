package kvadapter

import (
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/tlsfiles"
	"github.com/attunekv/attune/internal/typed"
)

// valkeySchemes are those of Valkey and Redis, which are the same here; true: by TLS.
var valkeySchemes = map[string]bool{"valkey": false, "valkeys": true, "redis": false, "rediss": true}

// valkeyPrefix is the default key prefix.
const valkeyPrefix = "attune:"

// valkeyOptions is a parsed URL:
//
//	valkey://[user@]host:port[,host:port...][/database][?master=..&prefix=..&timeout=..]
//	valkeys://...[?password_file=..&ca=..&cert=..&key=..]  by TLS
//
// Several servers are members of a Cluster or, with master, the name of their primary, Sentinels.
// The port is 6379 by default, and 26379 that of Sentinels.
type valkeyOptions struct {
	name               string // for messages: the servers as written
	servers            string // host:port,host:port
	database           int
	master, prefix     string
	timeout            time.Duration
	user, passwordFile string
	tls                bool
	files              tlsfiles.Names
}

func parseValkey(spec string) (o valkeyOptions, err error) {
	scheme, rest, _ := strings.Cut(strings.TrimSpace(spec), "://")
	secure, known := valkeySchemes[scheme]
	if !known {
		return o, fmt.Errorf("backend %q: want valkey://host:port[,host:port...]; another kind of backend takes a restart", withoutPassword(spec))
	}
	u, err := parseServers(rest)
	if err != nil {
		return o, fmt.Errorf("backend %q: %w", withoutPassword(spec), err)
	}
	u.Scheme = scheme
	if _, password := u.User.Password(); password {
		return o, fmt.Errorf("backend %s: a password there could be read by others: write it to a file, and add password_file=FILE", u.Redacted())
	}
	o = valkeyOptions{name: u.Host, prefix: valkeyPrefix, timeout: memcachedTimeout, tls: secure, user: u.User.Username()}
	fail := func(format string, args ...any) (valkeyOptions, error) {
		return valkeyOptions{}, fmt.Errorf("backend %s: %s", u, fmt.Sprintf(format, args...))
	}
	if number := strings.Trim(u.Path, "/"); number != "" {
		if o.database, err = strconv.Atoi(number); err != nil || o.database < 0 {
			return fail("database %q: want a number, as in valkey://host:port/1", number)
		}
	}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil || u.Fragment != "" {
		return fail("want options as in ?prefix=app:&timeout=500ms")
	}
	words := map[string]*string{
		"master": &o.master, "prefix": &o.prefix, "password_file": &o.passwordFile,
		"ca": &o.files.CA, "cert": &o.files.Cert, "key": &o.files.Key,
	}
	for name, values := range query {
		word := words[name]
		switch {
		case len(values) > 1:
			return fail("option %s is given twice", name)
		case name == "timeout":
			if o.timeout, err = time.ParseDuration(values[0]); err != nil || o.timeout <= 0 {
				return fail("timeout=%s: want a duration above 0, such as 500ms", values[0])
			}
		case word == nil:
			return fail("unknown option %s: valid are master, prefix, timeout, password_file, ca, cert, key", name)
		case !secure && (name == "ca" || name == "cert" || name == "key"):
			return fail("option %s is for TLS: write valkeys://", name)
		default:
			*word = values[0]
		}
	}
	if o.user != "" && o.passwordFile == "" {
		return fail("want password_file=FILE for the user")
	}
	if o.passwordFile != "" {
		if _, err := typed.Word(o.passwordFile); err != nil {
			return fail("%v", err)
		}
	}
	port := "6379"
	if o.master != "" {
		port = "26379"
	}
	var servers []string
	for addr := range strings.SplitSeq(u.Host, ",") {
		addr = strings.TrimSpace(addr)
		if _, _, err := net.SplitHostPort(addr); err != nil {
			addr = net.JoinHostPort(strings.Trim(addr, "[]"), port)
		}
		if err := checkMemcachedAddr(addr); err != nil || addr[0] == '/' {
			return fail("server %q: want host:port", addr)
		}
		servers = append(servers, addr)
	}
	o.servers = strings.Join(servers, ",")
	return o, nil
}
