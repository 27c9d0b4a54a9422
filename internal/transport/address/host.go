package address

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"unicode"
)

// Host is an IP address without brackets, a name, or empty for all addresses of the machine.
type Host string

// IP returns the IP address that h spells, with its zone. It is not valid for other hosts.
func (h Host) IP() netip.Addr {
	ip, _ := netip.ParseAddr(string(h))
	return ip.Unmap()
}

// IsIP reports whether h is an IP address.
func (h Host) IsIP() bool { return h.IP().IsValid() }

// IsName reports whether h has to be resolved.
func (h Host) IsName() bool { return h != "" && !h.IsIP() }

// IsWildcard reports whether h means all addresses of the machine.
func (h Host) IsWildcard() bool { return h == "" || h.IP().IsUnspecified() }

// IsLocalhost reports whether h is the name localhost. That always means the loopback addresses, whatever /etc/hosts or a
// name server says.
func (h Host) IsLocalhost() bool {
	return strings.ToLower(strings.TrimSuffix(string(h), ".")) == "localhost"
}

// IsLoopback reports whether h is localhost or a loopback address.
func (h Host) IsLoopback() bool { return h.IsLocalhost() || h.IP().IsLoopback() }

// check returns why h can be neither an IP address nor a name. Names are more lenient than in DNS, as /etc/hosts and
// container runtimes are.
func (h Host) check() error {
	name := string(h)
	stray := strings.IndexFunc(name, isStray)
	switch {
	case !h.IsName():
		return nil
	case name == "*", name == "0":
		return errors.New("for all addresses of the machine, write 0.0.0.0")
	case strings.ContainsAny(name, "${"):
		return errors.New("variables are not expanded")
	case stray >= 0:
		return fmt.Errorf("a host name cannot contain %q", []rune(name[stray:])[0])
	case strings.Contains(name, ".") && strings.Trim(name, "0123456789.") == "":
		return errors.New("an IPv4 address has four numbers of 0 to 255, without leading zeros")
	case strings.HasPrefix(name, ".") || strings.Contains(name, ".."):
		return errors.New("its host name has a stray dot")
	}
	return nil
}

func isStray(r rune) bool {
	return !unicode.In(r, unicode.Letter, unicode.Mark, unicode.Digit) && !strings.ContainsRune("-._", r)
}
