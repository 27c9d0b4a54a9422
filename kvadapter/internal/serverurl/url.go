package serverurl

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/transport/address"
)

// DefaultTimeout is the timeout of a request if the URL names none.
const DefaultTimeout = 500 * time.Millisecond

// Options are the options that the URLs of memcached and Valkey have in common.
type Options struct {
	Timeout            time.Duration
	TLS                bool
	Files              tlsfiles.Names
	User, PasswordFile string
}

// ParseOptions parses the user and the options of u. tlsScheme is the backend's scheme for TLS, which an
// error may suggest. own maps the names of the backend's own options to the variables that receive their values.
// valid begins the list of option names in the error for an unknown option.
func ParseOptions(u *url.URL, tls bool, tlsScheme string, own map[string]*string, valid string) (o Options, err error) {
	if _, password := u.User.Password(); password {
		return o, errPassword
	}
	if u.Fragment != "" {
		return o, errors.New("want options as in ?timeout=500ms, and no fragment")
	}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return o, err
	}
	o = Options{Timeout: DefaultTimeout, TLS: tls, User: u.User.Username()}
	files := map[string]*string{"ca": &o.Files.CA, "cert": &o.Files.Cert, "key": &o.Files.Key}
	for name, values := range query {
		switch value := values[0]; {
		case len(values) > 1:
			return o, fmt.Errorf("option %s is given twice", name)
		case name == "timeout":
			o.Timeout, err = time.ParseDuration(value)
			if err != nil || o.Timeout <= 0 {
				return o, fmt.Errorf("timeout=%s: want a duration above 0, such as 500ms", value)
			}
		case name == "password_file":
			o.PasswordFile = value
		case own[name] != nil:
			*own[name] = value
		case files[name] == nil:
			return o, fmt.Errorf("unknown option %s: valid are %s, password_file, ca, cert, key", name, valid)
		case !tls:
			return o, fmt.Errorf("option %s is for TLS: write %s", name, tlsScheme)
		default:
			*files[name] = value
		}
	}
	if o.PasswordFile != "" {
		_, err = userinput.Word(o.PasswordFile)
	}
	return o, err
}

// Parse parses what follows the scheme. The list of servers bypasses url.Parse, which
// rejects an IPv6 address in it.
func Parse(rest string) (*url.URL, error) {
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndexByte(rest[:end], '@') + 1
	u, err := url.Parse("memcached://" + rest[:start] + "list" + rest[end:])
	if err != nil {
		return nil, errors.Unwrap(err) // *url.Error quotes what it was given
	}
	u.Host = rest[start:end]
	return u, nil
}

// CheckHostPort returns why addr is not the host and the port of a server.
func CheckHostPort(addr string) error {
	server, err := address.ParseTCP(addr)
	lacksHost := strings.Trim(string(server.Host()), "0123456789") == "" // a number is a port after a stray comma
	if err == nil && (lacksHost || server.Port() == 0) {
		return fmt.Errorf("%q is not host:port: want a host, and a port of 1 to 65535", addr)
	}
	return err
}
