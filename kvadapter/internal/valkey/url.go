package valkey

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/kvadapter/internal/serverurl"
)

// valkeySchemes maps the URL schemes of Valkey and Redis, which are equivalent here, to whether they use TLS.
var valkeySchemes = map[string]bool{"valkey": false, "valkeys": true, "redis": false, "rediss": true}

// HasScheme reports whether a URL is meant for this backend.
func HasScheme(spec string) bool {
	scheme, _, ok := strings.Cut(spec, "://")
	_, known := valkeySchemes[scheme]
	return ok && known
}

// valkeyPrefix is the default key prefix.
const valkeyPrefix = "attune:"

// valkeyOptions is a parsed URL:
//
//	valkey://[user@]host:port[,host:port...][/database][?master=..&prefix=..&timeout=..]
//	valkeys://...[?password_file=..&ca=..&cert=..&key=..]  by TLS
//	valkey://...?master=..[&sentinel_user=..&sentinel_password_file=..]
//
// Several servers are members of a Cluster. With the option master, the servers are Sentinels, and master is the
// name of their primary. The default port is 6379, or 26379 for Sentinels.
type valkeyOptions struct {
	serverurl.Options
	name           string // for messages: the servers as written
	servers        string // host:port,host:port
	database       int
	master, prefix string
	sentinel       valkeyLogin // set if Sentinels have a login of their own
}

// login returns the login at the servers.
func (o *valkeyOptions) login() valkeyLogin { return valkeyLogin{o.User, o.PasswordFile} }

func parseValkey(spec string) (o valkeyOptions, err error) {
	scheme, rest, _ := strings.Cut(strings.TrimSpace(spec), "://")
	secure, known := valkeySchemes[scheme]
	if !known {
		return o, fmt.Errorf("backend %q: want valkey://host:port[,host:port...]; another kind of backend takes a restart", serverurl.WithoutPassword(spec))
	}
	u, err := serverurl.Parse(rest)
	if err != nil {
		return o, fmt.Errorf("backend %q: %w", serverurl.WithoutPassword(spec), err)
	}
	fail := func(format string, args ...any) (valkeyOptions, error) {
		return valkeyOptions{}, fmt.Errorf("backend %s: %s", serverurl.WithoutPassword(spec), fmt.Sprintf(format, args...))
	}
	o = valkeyOptions{name: u.Host, prefix: valkeyPrefix}
	own := map[string]*string{
		"master": &o.master, "prefix": &o.prefix,
		"sentinel_user": &o.sentinel.user, "sentinel_password_file": &o.sentinel.passwordFile,
	}
	const valid = "master, sentinel_user, sentinel_password_file, prefix, timeout"
	o.Options, err = serverurl.ParseOptions(u, secure, "valkeys://", own, valid)
	if err != nil {
		return fail("%v", err)
	}
	if number := strings.Trim(u.Path, "/"); number != "" {
		o.database, err = strconv.Atoi(number)
		if err != nil || o.database < 0 {
			return fail("database %q: want a number, as in valkey://host:port/1", number)
		}
	}
	if o.User != "" && o.PasswordFile == "" {
		return fail("want password_file=FILE for the user")
	}
	if err := o.checkSentinelLogin(); err != nil {
		return fail("%v", err)
	}
	port := 6379
	if o.master != "" {
		port = 26379
	}
	var servers []string
	for addr := range strings.SplitSeq(u.Host, ",") {
		addr = strings.TrimSpace(addr)
		server, err := address.ParseWithDefault(addr, port)
		if err == nil {
			addr = server.Target()
			err = serverurl.CheckHostPort(addr)
		}
		if err != nil {
			return fail("server %q: want host:port: %v", addr, err)
		}
		servers = append(servers, addr)
	}
	o.servers = strings.Join(servers, ",")
	return o, nil
}

func (o *valkeyOptions) checkSentinelLogin() error {
	switch {
	case o.sentinel == valkeyLogin{}:
		return nil
	case o.master == "":
		return errors.New("a login for Sentinels needs master=NAME")
	case o.sentinel.passwordFile == "":
		return errors.New("want sentinel_password_file=FILE for sentinel_user")
	}
	_, err := userinput.Word(o.sentinel.passwordFile)
	return err
}
