package oldfleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/servers/clienthash"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
	"github.com/attunekv/attune/kvadapter"
)

// defaultTimeout is the timeout of a URL without one.
const defaultTimeout = 200 * time.Millisecond

// `attune import` deletes one of these keys, in order to make a cluster stop passing commands to its old fleet.
const (
	TakeOverKey       = "attune:take-over"
	ForcedTakeOverKey = "attune:take-over:force" // without the checks of the old servers
)

// Fleet is a list of memcached servers, and how clients distribute keys over them.
type Fleet struct {
	Servers []*Server
	// Namespace is the namespace in which the cluster stores the keys of these servers, or empty. The methods of Fleet
	// take keys without its prefix.
	Namespace namespace.Prefix

	hashings []*clienthash.Hashing // one for each kind of client; nil with hash=any
}

// Item is an item of a memcached server.
type Item struct {
	Value []byte
	Flags uint32
	TTL   int64 // remaining seconds, 0 if it does not expire
}

// anyHash is the value of the option hash with which every server may have every key.
const anyHash = "any"

// Open parses the URL of a fleet, which extends the URL of a [clienthash.Hashing]:
//
//	memcached://host:port[,host:port...]?hash=modula[:md5][,gomemcache][&prefix=app:][&hash_tag={}][&timeout=200ms][&namespace=shop]
//
// For TLS and a login, it takes the scheme memcacheds, a user and the options of a [kvadapter.ForeignMemcached].
//
// If clients of several kinds use the servers, hash lists all of them. With hash=any, all servers are asked for each
// key. Open does not connect. The caller closes the Fleet.
func Open(spec string) (*Fleet, error) {
	f, err := parse(spec)
	if err == nil {
		return f, nil
	}
	// If there is a password, err may repeat parts of it.
	return nil, fmt.Errorf("%q: %w", kvadapter.WithoutPassword(spec), cmp.Or(kvadapter.RefusePassword(spec), err))
}

// tlsScheme replaces [clienthash.Scheme] for servers with TLS.
const tlsScheme = "memcacheds://"

// accessOptions are the options for TLS and a login.
var accessOptions = []string{"password_file", "ca", "cert", "key"}

// cutLogin splits a URL into its scheme with its user, if any, and the URL of a [clienthash.Hashing].
func cutLogin(spec string) (beginning, hashing string) {
	spec = strings.TrimSpace(spec)
	for _, scheme := range []string{clienthash.Scheme, tlsScheme} {
		rest, ok := strings.CutPrefix(spec, scheme)
		if !ok {
			continue
		}
		if user, list, found := strings.Cut(rest, "@"); found && !strings.ContainsAny(user, "/?,") {
			return scheme + user + "@", clienthash.Scheme + list
		}
		return scheme, clienthash.Scheme + rest
	}
	return "", spec
}

// accessQuery returns the accessOptions among options as the end of a URL, or "" if there are none.
func accessQuery(options map[string]string) string {
	query := make(url.Values)
	for _, name := range accessOptions {
		if value, ok := options[name]; ok {
			query.Set(name, value)
		}
	}
	if len(query) == 0 {
		return ""
	}
	return "?" + query.Encode()
}

func parse(spec string) (*Fleet, error) {
	beginning, hashing := cutLogin(spec)
	known := slices.Concat([]string{"hash", "prefix", "hash_tag", "timeout", namespace.Option}, accessOptions)
	servers, options, err := clienthash.ParseURL(hashing, known...)
	if err != nil {
		return nil, err
	}
	timeout, err := time.ParseDuration(cmp.Or(options["timeout"], defaultTimeout.String()))
	if err != nil || timeout <= 0 {
		return nil, fmt.Errorf("timeout=%s: want a duration above 0, such as 200ms", options["timeout"])
	}
	urlOf := func(s clienthash.Server) kvadapter.ForeignMemcached {
		return kvadapter.ForeignMemcached(beginning + s.Addr + accessQuery(options))
	}
	for _, s := range servers {
		if err := urlOf(s).Check(); err != nil {
			return nil, fmt.Errorf("server %q: %w", s.Addr, cmp.Or(errors.Unwrap(err), err))
		}
	}
	f := new(Fleet)
	if name, ok := options[namespace.Option]; ok {
		f.Namespace, err = namespace.Parse(name)
		if err != nil {
			return nil, err
		}
	}
	f.hashings, err = hashingsOf(servers, options["hash"], options["prefix"], options["hash_tag"])
	if err != nil {
		return nil, err
	}
	for _, s := range servers {
		server := newServer(s.Addr, timeout)
		server.url, server.shakesHands = urlOf(s), beginning != clienthash.Scheme
		f.Servers = append(f.Servers, server)
	}
	return f, nil
}

// hashingsOf returns a Hashing for each entry of the option hash, or nil for hash=any.
func hashingsOf(servers []clienthash.Server, hashes, prefix, tag string) (all []*clienthash.Hashing, err error) {
	if hashes == anyHash {
		return nil, nil
	}
	for hash := range strings.SplitSeq(hashes, ",") {
		if hash == anyHash {
			return nil, fmt.Errorf("hash=%s: any stands alone, as it asks all servers", hashes)
		}
		h, err := clienthash.New(servers, hash, prefix, tag)
		if err != nil {
			return nil, err
		}
		all = append(all, h)
	}
	return all, nil
}

// AsksAll reports whether the hashing of the clients is unknown, so that [Fleet.Pick] picks all servers.
func (f *Fleet) AsksAll() bool { return f.hashings == nil }

// IsAmbiguous reports whether [Fleet.Pick] may pick several servers.
func (f *Fleet) IsAmbiguous() bool { return len(f.Servers) > 1 && len(f.hashings) != 1 }

// Drain closes the connections that are idle, and the others when they become so. Requests still work.
func (f *Fleet) Drain() {
	for _, s := range f.Servers {
		s.drain()
	}
}

// Close cancels pending requests.
func (f *Fleet) Close() {
	for _, s := range f.Servers {
		s.close()
	}
}

// Pick calls fn for each server that may have key, in the order of the hash options.
func (f *Fleet) Pick(key []byte, fn func(*Server)) {
	if f.AsksAll() {
		for _, s := range f.Servers {
			fn(s)
		}
		return
	}
	var seen [8]int
	picked := seen[:0]
	for _, h := range f.hashings {
		if i := h.Pick(key); !slices.Contains(picked, i) {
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

// AwaitNames looks up the names of the servers, so that the first requests do not fail if that is slow.
func (f *Fleet) AwaitNames(ctx context.Context) { lookup.Await(ctx, f.addrs()...) }

func (f *Fleet) addrs() (all []string) {
	for _, s := range f.Servers {
		all = append(all, s.Addr)
	}
	return all
}

// Overlaps reports whether one of addrs is a server of f, possibly under another name. A name that cannot be looked up
// matches only itself.
func (f *Fleet) Overlaps(ctx context.Context, addrs []string) bool {
	own := spellings(ctx, f.addrs())
	return slices.ContainsFunc(spellings(ctx, addrs), func(addr string) bool { return slices.Contains(own, addr) })
}

// spellings returns addrs, and the same with each IP address of their hosts.
func spellings(ctx context.Context, addrs []string) []string {
	all := slices.Clone(addrs)
	for i, ips := range lookup.Await(ctx, addrs...) {
		server, _ := address.ParseTCP(addrs[i]) // after an error there are no ips
		for _, ip := range ips {
			all = append(all, server.WithIP(ip).Target())
		}
	}
	return all
}

// Request is an operation on one key, with its result.
type Request struct {
	Server  *Server
	Verb    Verb
	Key     []byte
	Item    Item       // the result of a Get, or the item to Set
	Op      *attune.Op // the command to Pass, for Key
	Dialect Dialect    // of that command
	Reply   Reply      // the response to it

	// Found reports whether the item existed or, for a Set, was stored.
	Found bool
	// Err is why the result is unknown, or why the request was not executed. It is [ErrDown] if the request was not
	// sent.
	Err error

	sent   bool // false if the release of the server cannot execute it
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
	// Pass executes a command of a client; see [Request.Result].
	Pass
)

// Do executes requests, those of different servers concurrently, and returns when all are done.
func Do(requests []Request) {
	var done sync.WaitGroup
	for i := range requests {
		r := &requests[i]
		done.Add(1)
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

// Keys calls fn for every key of s, until fn returns false. It can take a long time.
func (s *Server) Keys(ctx context.Context, fn func(key []byte) bool) error {
	return s.url.Keys(ctx, fn)
}

// Items returns the number of items in s.
func (s *Server) Items(ctx context.Context) (int64, error) { return s.url.Items(ctx) }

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

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// SetDialer makes requests use another network. Call it before the first one.
func (f *Fleet) SetDialer(dial dialFunc) {
	for _, s := range f.Servers {
		s.dial = dial
	}
}
