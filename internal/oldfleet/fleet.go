package oldfleet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/kvadapter"
)

// defaultTimeout is the timeout of a URL without one.
const defaultTimeout = 200 * time.Millisecond

// Fleet is a list of memcached servers, and how clients distribute keys over them.
type Fleet struct {
	Servers []*Server

	rings []*ring // one for each hash option
}

// Item is an item of a memcached server.
type Item struct {
	Value []byte
	Flags uint32
	TTL   int64 // remaining seconds, 0 if it does not expire
}

// scheme is the scheme of a fleet's URL.
const scheme = "memcached://"

// Open parses the URL of a fleet:
//
//	memcached://host:port[,host:port...]?hash=modula[:md5][,gomemcache][&prefix=app:][&timeout=200ms]
//
// hash is how clients choose a server, optionally with a colon and the hash function that they
// use. It may be omitted if there is only one server. If clients of several kinds use the
// servers, it lists all of them. prefix is the key prefix that the client library adds. Open
// does not connect. The caller closes the Fleet.
func Open(spec string) (*Fleet, error) {
	f, err := parse(spec)
	if shown := kvadapter.WithoutPassword(spec); err != nil && shown != spec {
		// err repeats the URL, or parts of it.
		return nil, fmt.Errorf("%q: want memcached://host:port[,host:port...]?hash=HOW, without user and password: these servers are used without a login", shown)
	}
	return f, err
}

func parse(spec string) (*Fleet, error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(spec), scheme)
	if !ok {
		return nil, fmt.Errorf("%q: want memcached://host:port[,host:port...]?hash=HOW", spec)
	}
	list, options, _ := strings.Cut(rest, "?")
	query, err := url.ParseQuery(options)
	if err != nil {
		return nil, fmt.Errorf("%q: %w", spec, err)
	}
	option := map[string]string{"hash": "", "prefix": "", "timeout": defaultTimeout.String()}
	for name, values := range query {
		if _, known := option[name]; !known || len(values) != 1 {
			return nil, fmt.Errorf("%q: unknown or repeated option %s: valid are hash, prefix, timeout", spec, name)
		}
		option[name] = values[0]
	}
	timeout, err := time.ParseDuration(option["timeout"])
	if err != nil || timeout <= 0 {
		return nil, fmt.Errorf("%q: timeout=%s: want a duration above 0, such as 200ms", spec, option["timeout"])
	}
	var addrs []string
	for addr := range strings.SplitSeq(strings.TrimSuffix(list, "/"), ",") {
		addr = strings.TrimSpace(addr)
		b, err := kvadapter.Open(scheme + addr) // it does not dial, and validates the address
		if err != nil || strings.Contains(addr, "@") {
			return nil, fmt.Errorf("%q: server %q: want host:port or /path/to/socket", spec, addr)
		}
		_ = b.Close()
		if slices.Contains(addrs, addr) {
			return nil, fmt.Errorf("%q: duplicate server %s", spec, addr)
		}
		addrs = append(addrs, addr)
	}
	hash := option["hash"]
	switch {
	case hash == "" && len(addrs) > 1:
		return nil, fmt.Errorf("%q: add ?hash= and how the clients of these servers choose one of them: %s", spec, strings.Join(hashes, ", "))
	case hash == "":
		hash = hashes[0]
	}
	f := new(Fleet)
	for kind := range strings.SplitSeq(hash, ",") {
		r, err := newRing(addrs, kind, option["prefix"])
		if err != nil {
			return nil, fmt.Errorf("%q: %w", spec, err)
		}
		f.rings = append(f.rings, r)
	}
	for _, addr := range addrs {
		f.Servers = append(f.Servers, newServer(addr, timeout))
	}
	return f, nil
}

// Close cancels pending requests.
func (f *Fleet) Close() {
	for _, s := range f.Servers {
		s.close()
	}
}

// Pick calls fn for each server that may have key, in the order of the hash options.
func (f *Fleet) Pick(key []byte, fn func(*Server)) {
	var seen [8]int
	picked := seen[:0]
	for _, r := range f.rings {
		if i := r.pick(key); !slices.Contains(picked, i) {
			picked = append(picked, i)
			fn(f.Servers[i])
		}
	}
}

// Has reports whether s may have key.
func (f *Fleet) Has(s *Server, key []byte) (has bool) {
	f.Pick(key, func(picked *Server) { has = has || picked == s })
	return has
}

// Request is an operation on one key, with its result.
type Request struct {
	Server *Server
	Verb   Verb
	Key    []byte
	Item   Item // the result of a Get, or the item to Set

	// Found: there was an item, or it was stored.
	Found bool
	// Err is why the result is unknown, or the request was not executed. [ErrDown]: it was not
	// sent.
	Err error

	queued time.Time
	done   *sync.WaitGroup
}

// Verb is the kind of a [Request].
type Verb uint8

const (
	Get Verb = iota
	// Look is a Get without the value.
	Look
	Delete
	Set
	// Flush removes all items of a server; see [Server.Flush].
	Flush
)

// Do executes requests, those of different servers concurrently, and returns when all are done.
func Do(requests []Request) {
	var done sync.WaitGroup
	done.Add(len(requests))
	for i := range requests {
		r := &requests[i]
		r.done = &done
		r.Server.add(r)
	}
	done.Wait()
}

// Flush removes all items of s.
func (s *Server) Flush() error {
	all := []Request{{Server: s, Verb: Flush}}
	Do(all)
	return all[0].Err
}

// Keys calls fn for every key of s, until that returns false. It can take long.
func (s *Server) Keys(ctx context.Context, fn func(key []byte) bool) error {
	return kvadapter.MemcachedKeys(ctx, s.Addr, fn)
}

// Items returns the number of items in s.
func (s *Server) Items(ctx context.Context) (int64, error) {
	b, err := kvadapter.Open(scheme + s.Addr)
	if err != nil {
		return 0, err
	}
	defer b.Close()
	return b.(kvadapter.Counter).Items(ctx)
}

var (
	// ErrDown is the error of requests that were not sent: the server does not respond.
	ErrDown = errors.New("the server does not respond")
	// ErrRefused is the error of requests that the server rejects.
	ErrRefused = errors.New("the server rejects the request")
)

// network returns the network of an address.
func network(addr string) string {
	if strings.HasPrefix(addr, "/") {
		return "unix"
	}
	return "tcp"
}

func dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, network(addr), addr)
}
