// Package clienthash chooses the memcached server of a key as client libraries and proxies do. It is pure: it opens no
// connection and resolves no name.
//
// A [Hashing] is a list of servers with the name of an algorithm, written as a URL:
//
//	memcached://[name=]host:port[:weight][,...]?hash=ketama[:md5][&prefix=app:][&hash_tag={}]
//
// [Hashing.Pick] maps keys to servers. The tests compare each algorithm with the client that it imitates.
//
//	hashing.go    the URL
//	ring.go       the algorithms
//	functions.go  the hash functions
//	sample.go     what stored keys tell about servers that a list lacks
package clienthash

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Scheme begins the URL of a list of servers.
const Scheme = "memcached://"

// Limits of a list.
const (
	maxServers = 1024
	maxText    = 300 // bytes of an address, a name or a prefix
	maxWeight  = 1_000_000
)

// Server is an entry of the server list that clients are configured with.
type Server struct {
	Addr   string // host:port, or the path of a Unix socket
	Name   string // the name that clients hash in place of Addr; usually empty
	Weight int    // at least 1
}

// String returns the entry as it is written in a URL.
func (s Server) String() string {
	text := s.Addr
	if s.Name != "" {
		text = s.Name + "=" + text
	}
	if s.Weight != 1 {
		text += ":" + strconv.Itoa(s.Weight)
	}
	return text
}

// Hashing describes how one kind of client distributes keys over servers. It must not be modified, and is safe for
// concurrent use.
type Hashing struct {
	Servers []Server
	Hash    string // the algorithm, optionally with a colon and a hash function
	Prefix  string // what the client library puts before a key, and does not hash
	// Tag is twemproxy's hash_tag: two bytes, or none. Of a key with text between them, only that text is hashed.
	Tag string

	built  sync.Once
	picker picker // set by the first call of build
}

// New returns a Hashing, or an error if hash is unknown or does not support the servers. hash may be empty if there is
// only one server.
func New(servers []Server, hash, prefix, tag string) (*Hashing, error) {
	switch {
	case hash == "" && len(servers) > 1:
		return nil, fmt.Errorf("add ?hash= and how the clients of these servers choose one of them: %s", algorithmNames())
	case len(prefix) > maxText:
		return nil, fmt.Errorf("prefix: want at most %d bytes", maxText)
	case tag != "" && len(tag) != 2:
		return nil, errors.New("hash_tag: want two characters without quotes, such as {}")
	case hash == "":
		hash = algorithms[0].name
	}
	a, _, err := lookUp(hash)
	if err != nil {
		return nil, err
	}
	if a.mostWeight != 0 && totalWeight(servers) > a.mostWeight {
		return nil, fmt.Errorf("hash=%s: want weights that add up to at most %d", hash, a.mostWeight)
	}
	for _, s := range servers {
		if err := a.check(s); err != nil {
			return nil, fmt.Errorf("hash=%s: server %s: %w", hash, s, err)
		}
	}
	return &Hashing{Servers: servers, Hash: hash, Prefix: prefix, Tag: tag}, nil
}

// Parse reads the URL of a Hashing.
func Parse(text string) (*Hashing, error) {
	servers, options, err := ParseURL(text, "hash", "prefix", "hash_tag")
	if err != nil {
		return nil, err
	}
	if strings.Contains(options["hash"], ",") {
		return nil, fmt.Errorf("hash=%s: want one, as a key has one place: name that of most commands", options["hash"])
	}
	if i := slices.IndexFunc(servers, func(s Server) bool { return !isWord(s.Addr) }); i >= 0 {
		return nil, fmt.Errorf("server %q: want no blanks, quotes and control characters", servers[i].Addr)
	}
	return New(servers, options["hash"], options["prefix"], options["hash_tag"])
}

// ParseURL reads the servers and the options of a URL. It is an error if an option is not among the known ones. Errors
// never repeat a password.
func ParseURL(text string, known ...string) (servers []Server, options map[string]string, err error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(text), Scheme)
	list, rawQuery, _ := strings.Cut(rest, "?")
	if !ok || strings.Contains(list, "@") {
		return nil, nil, errors.New("want memcached://host:port[,host:port...]?hash=HOW")
	}
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return nil, nil, err
	}
	options = make(map[string]string)
	for name, values := range query {
		if !slices.Contains(known, name) || len(values) != 1 {
			return nil, nil, fmt.Errorf("unknown or repeated option %s: valid are %s", url.QueryEscape(name), strings.Join(known, ", "))
		}
		options[name] = values[0]
	}
	for entry := range strings.SplitSeq(list, ",") {
		s, err := parseServer(entry)
		if err != nil {
			return nil, nil, fmt.Errorf("server %q: %w", entry, err)
		}
		same := func(other Server) bool { return other.Addr == s.Addr || (s.Name != "" && other.Name == s.Name) }
		if slices.ContainsFunc(servers, same) {
			return nil, nil, fmt.Errorf("duplicate server %s", s)
		}
		if len(servers) == maxServers {
			return nil, nil, fmt.Errorf("want at most %d servers", maxServers)
		}
		servers = append(servers, s)
	}
	return servers, options, nil
}

var errServer = errors.New("want host:port or /path/to/socket, with name= before it or :weight after the port if clients have these")

func parseServer(entry string) (Server, error) {
	entry = strings.TrimRightFunc(strings.TrimSpace(entry), func(r rune) bool { return r == '/' || unicode.IsSpace(r) })
	s := Server{Addr: entry, Weight: 1}
	if name, addr, named := strings.Cut(entry, "="); named && !strings.HasPrefix(entry, "/") {
		if !isWord(name) {
			return s, errServer
		}
		s.Name, s.Addr = name, addr
	}
	if strings.HasPrefix(s.Addr, "/") && len(s.Addr) <= maxText {
		return s, nil
	}
	if last := strings.LastIndex(s.Addr, ":"); last >= 0 && isHostPort(s.Addr[:last]) {
		weight, err := strconv.Atoi(s.Addr[last+1:])
		if err != nil || weight < 1 || weight > maxWeight {
			return s, fmt.Errorf("want a weight of 1 to %d after the port", maxWeight)
		}
		s.Addr, s.Weight = s.Addr[:last], weight
	}
	if !isHostPort(s.Addr) {
		return s, errServer
	}
	return s, nil
}

func isHostPort(addr string) bool {
	host, port, err := net.SplitHostPort(addr)
	number, _ := strconv.Atoi(port)
	inRange := number >= 1 && number <= 65535
	return err == nil && inRange && isWord(host) && !strings.ContainsAny(host, "=/")
}

// isWord reports whether text can be a part of a setting, and is safe to print.
func isWord(text string) bool {
	unfit := func(r rune) bool { return r == ' ' || r == '"' || !unicode.IsPrint(r) }
	return text != "" && len(text) <= maxText && utf8.ValidString(text) && !strings.ContainsFunc(text, unfit)
}

// String returns the URL; it is empty for nil. Clusters store this text, and compare it.
func (h *Hashing) String() string {
	if h == nil {
		return ""
	}
	entries := make([]string, len(h.Servers))
	for i, s := range h.Servers {
		entries[i] = s.String()
	}
	return Scheme + strings.Join(entries, ",") + "?" + h.Options()
}

// Options returns the part of the URL after the question mark.
func (h *Hashing) Options() string {
	text := "hash=" + h.Hash
	if h.Prefix != "" {
		text += "&prefix=" + strings.ReplaceAll(url.QueryEscape(h.Prefix), "%3A", ":")
	}
	if h.Tag != "" {
		text += "&hash_tag=" + strings.ReplaceAll(url.QueryEscape(h.Tag), "%7B%7D", "{}")
	}
	return text
}

// MarshalText returns the URL.
func (h *Hashing) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText reads a URL.
func (h *Hashing) UnmarshalText(text []byte) error {
	parsed, err := Parse(string(text))
	if err == nil {
		*h = Hashing{Servers: parsed.Servers, Hash: parsed.Hash, Prefix: parsed.Prefix, Tag: parsed.Tag}
	}
	return err
}
