package memcached

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
	"github.com/attunekv/attune/kvadapter/internal/serverurl"
)

const (
	// memcachedMaxIdle is the default max_idle.
	memcachedMaxIdle = 64
	// memcachedBatch is the maximum number of keys in one request. With the longest keys, its line stays below
	// the 16 KB that ElastiCache Serverless accepts.
	memcachedBatch = 63
)

// Store stores records in one or many memcached servers. A key belongs to the server that
// gomemcache's own ServerList would choose (crc32 modulo the number of servers, in the order of
// the URL), so other tools find records where they expect them.
//
// Each server has a gomemcache client of its own, connections for large values, a pipelined one for small writes
// (memcachedPipe), and one for statistics and probes (sideConn). So an error names its server, a failure closes the
// connections of that server only, and a hanging server holds no lock that others need.
//
// A call takes at most the timeout, or twice the timeout if it first waits for a connection. The end of a context
// is noticed before a request is sent, not during one: gomemcache has no contexts, and a batch has several.
//
// After some failures in a row a server counts as down: calls fail at once until it responds to a
// probe (package serverstate).
//
// A Put or Delete that timed out may still be executed, even after later ones: a server that was stopped later
// reads the requests that its kernel received meanwhile. The newest record is then lost. The stamp reveals the
// loss, so the result is a miss, never a stale value. A request that did not reach the server's kernel is never
// executed (see memcachedConn.classify).
//
// Store limits the size of an item, key and header included, to 1 MiB unless started with -I.
// A Put beyond that is ErrTooLarge, and memcached drops the previous record; Takes predicts it
// (memcachedLimit). When memory is short, memcached evicts the least recently used records, for
// which Get returns ErrNotFound. A caller avoids that by staying within the capacity that Measure reports.
type Store struct {
	fleet.Lists[*memcachedFleet]
	tlsFiles  func(tlsfiles.Names) (*tlsfiles.Files, error)
	spill     *spill.File // may be nil
	dial      dialFunc    // may be nil
	files     *FilePool   // may be nil
	textLogin bool        // see Options
}

// memcachedFleet is the servers of a URL. It is immutable.
type memcachedFleet struct {
	slots   []*memcachedServer // by crc32 of the stored key; a server may appear several times
	servers []*memcachedServer // each server once
	spill   *spill.File        // may be nil
}

var _ fleet.List = (*memcachedFleet)(nil)

// Options are the settings of a Store that its URL does not have. Each may be left out.
type Options struct {
	TLSFiles  func(tlsfiles.Names) (*tlsfiles.Files, error) // needed for a URL with TLS
	Spill     *spill.File                                   // for long listings
	Dial      dialFunc                                      // opens all connections; no name is looked up then
	Files     *FilePool                                     // limits the connections
	TextLogin bool                                          // log in as memcached -Y requires, and not with SASL
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

const (
	memcachedScheme    = "memcached://"
	memcachedTLSScheme = "memcacheds://"
)

// HasScheme reports whether a URL is meant for this backend.
func HasScheme(spec string) bool {
	return strings.HasPrefix(spec, memcachedScheme) || strings.HasPrefix(spec, memcachedTLSScheme)
}

// Open makes the backend of a URL
//
//	memcached://host:port[,host:port...][?timeout=500ms&max_idle=64]
//	memcached:///path/to/socket[,/path/to/socket...]
//	memcacheds://[user@]host:port[,host:port...][?password_file=..&ca=..&cert=..&key=..]
//
// The scheme memcacheds uses TLS. The server's certificate must be valid for its host, and must chain to a
// certificate in the file ca or, without ca, to one that the system trusts. If the URL has a user, the backend logs
// in with SASL PLAIN.
//
// A server listed twice gets twice the keys. timeout bounds one request, from dial to response, for each MiB that
// it transfers; max_idle is the number of connections that are kept, and of requests in progress, per server, not
// counting the connections for small writes, statistics and event loops. A [FilePool] may allow fewer. Names are
// resolved when a connection is made, not before: a server may start later, and may move.
func Open(spec string, o Options) (*Store, error) {
	m := &Store{tlsFiles: o.TLSFiles, spill: o.Spill, dial: o.Dial, files: o.Files, textLogin: o.TextLogin}
	m.Meter.Open(defaultSlabs.cost())
	if err := m.Reconfigure(spec); err != nil {
		return nil, err
	}
	return m, nil
}

// Reconfigure implements Fleet. A server that is in both URLs, with the same options, keeps its
// connections and counters.
func (m *Store) Reconfigure(spec string) error {
	err := m.Replace(func(inUse []fleet.Member) (*memcachedFleet, error) {
		list, err := m.newFleet(spec, inUse)
		if err != nil {
			return nil, serverurl.Refusal(spec, err)
		}
		return list, nil
	})
	if err == nil {
		m.files.add(m.Current().servers)
	}
	return err
}

// newFleet returns the fleet of a URL.
func (m *Store) newFleet(spec string, inUse []fleet.Member) (*memcachedFleet, error) {
	scheme, rest, _ := strings.Cut(strings.TrimSpace(spec), "://")
	scheme += "://"
	if scheme != memcachedScheme && scheme != memcachedTLSScheme {
		return nil, fmt.Errorf("backend %q: want memcached://host:port[,host:port...]; another kind of backend takes a restart", serverurl.WithoutPassword(spec))
	}
	u, err := serverurl.Parse(rest)
	if err != nil {
		return nil, fmt.Errorf("backend %q: %w", serverurl.WithoutPassword(spec), err)
	}
	options, err := parseMemcachedOptions(u, scheme == memcachedTLSScheme)
	if err != nil {
		return nil, fmt.Errorf("backend %s: %w", serverurl.WithoutPassword(spec), err)
	}
	access := memcachedAccess{user: options.User, passwordFile: options.PasswordFile, textLogin: m.textLogin}
	if options.TLS {
		access.tls, err = m.tlsFiles(options.Files)
		if err != nil {
			return nil, fmt.Errorf("backend %s: %w", serverurl.WithoutPassword(spec), err)
		}
	}
	list := u.Host + u.Path
	if u.Host != "" {
		list = u.Host + strings.TrimSuffix(u.Path, "/")
	}
	f, known := &memcachedFleet{spill: m.spill}, make(map[string]*memcachedServer)
	for addr := range strings.SplitSeq(list, ",") {
		addr = strings.TrimSpace(addr)
		if err := checkMemcachedAddr(addr); err != nil {
			return nil, err
		}
		s := known[addr]
		if s == nil {
			s = m.server(addr, options, access, inUse)
			known[addr] = s
			f.servers = append(f.servers, s)
		}
		f.slots = append(f.slots, s)
	}
	return f, nil
}

// checkMemcachedAddr requires a port: with a default one, the 11212 of "cache1:11211,11212"
// would be a host, and keys would silently move.
func checkMemcachedAddr(addr string) error {
	err := serverurl.CheckHostPort(addr)
	if strings.HasPrefix(addr, "/") {
		_, _, err = address.ParseServer(addr)
	}
	if err != nil {
		return fmt.Errorf("backend memcached: server %q: want host:port or /path/to/socket: %w", addr, err)
	}
	return nil
}

// server returns the server in use with that address and those options, or else a new one. If only the options are
// new, its measurements continue, so that no restart is missed.
func (m *Store) server(addr string, o memcachedOptions, access memcachedAccess, inUse []fleet.Member) *memcachedServer {
	var last *memcachedReading
	for _, member := range inUse {
		switch s := member.(*memcachedServer); {
		case s.Addr == addr && s.options == o:
			return s
		case s.Addr == addr && last == nil:
			last = s.gauge.last.Load()
		}
	}
	s := newMemcachedServer(addr, o, access)
	s.names.dial, s.gauge.meter = m.dial, &m.Meter
	s.files = m.files
	s.gauge.last.Store(last)
	return s
}

// memcachedOptions holds the settings of a URL other than its servers.
type memcachedOptions struct {
	serverurl.Options
	maxIdle int
}

func parseMemcachedOptions(u *url.URL, tls bool) (o memcachedOptions, err error) {
	maxIdle := strconv.Itoa(memcachedMaxIdle)
	o.Options, err = serverurl.ParseOptions(u, tls, memcachedTLSScheme, map[string]*string{"max_idle": &maxIdle}, "timeout, max_idle")
	if err != nil {
		return o, err
	}
	o.maxIdle, err = strconv.Atoi(maxIdle)
	if err != nil || o.maxIdle < 1 {
		return o, fmt.Errorf("max_idle=%s: want a number of connections, 1 or more", maxIdle)
	}
	if (o.User == "") != (o.PasswordFile == "") {
		return o, errors.New("want both a user, as in user@host:port, and password_file=FILE, or neither")
	}
	return o, nil
}

// Members implements fleet.List.
func (f *memcachedFleet) Members() (all []fleet.Member) {
	for _, s := range f.servers {
		all = append(all, s)
	}
	return all
}

// Placement implements fleet.List.
func (f *memcachedFleet) Placement() string {
	var addrs []string
	for _, s := range f.slots {
		addrs = append(addrs, s.Addr)
	}
	return strings.Join(addrs, ",")
}

// Place implements fleet.List.
func (f *memcachedFleet) Place(key attune.Key) (name string, down bool) {
	s := f.pick(memcachedKey(key))
	return s.Addr, s.IsDown()
}

// HasPlace implements fleet.List.
func (f *memcachedFleet) HasPlace(name string) bool {
	return slices.ContainsFunc(f.servers, func(s *memcachedServer) bool { return s.Addr == name })
}

// pick returns the server of a stored key.
func (f *memcachedFleet) pick(name string) *memcachedServer {
	if len(f.slots) == 1 {
		return f.slots[0]
	}
	// ServerList hashes 256 bytes at most; a stored key has up to 250.
	sum := crc32.ChecksumIEEE([]byte(name))
	return f.slots[sum%uint32(len(f.slots))]
}

// Server implements Batcher. Servers are numbered as in Stats, and are renumbered when the fleet changes.
func (f *memcachedFleet) Server(key attune.Key) int {
	if len(f.servers) == 1 {
		return 0
	}
	return slices.Index(f.servers, f.pick(memcachedKey(key)))
}

// GetMulti implements Batcher, concurrently for all servers. Equal keys may share their value's memory.
func (f *memcachedFleet) GetMulti(ctx context.Context, keys []attune.Key, large bool, recs []base.Record, errs []error) {
	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = memcachedKey(key)
	}
	f.each(names, func(s *memcachedServer, idx []int) {
		perLine := s.keysPerLine()
		if large || len(idx) > perLine || perLine == 1 { // gomemcache closes its connection at each error
			s.getLarge(ctx, names, idx, recs, errs)
		} else {
			s.getMulti(ctx, names, idx, recs, errs)
		}
		if perLine > 1 {
			s.repeatApart(ctx, names, idx, recs, errs)
		}
	})
}

// each calls fn concurrently for every server of the names, with the indexes of its names, and
// returns when all calls have returned.
func (f *memcachedFleet) each(names []string, fn func(s *memcachedServer, idx []int)) {
	wanted := make(map[*memcachedServer][]int, len(f.servers))
	for i, name := range names {
		s := f.pick(name)
		wanted[s] = append(wanted[s], i)
	}
	var wg sync.WaitGroup
	for s, idx := range wanted {
		if len(wanted) == 1 {
			fn(s, idx) // without the cost of a goroutine
		} else {
			wg.Go(func() { fn(s, idx) })
		}
	}
	wg.Wait()
}

// WriteMulti implements Batcher, concurrently for all servers.
func (f *memcachedFleet) WriteMulti(ctx context.Context, writes []base.Write, errs []error) {
	names := make([]string, len(writes))
	for i := range writes {
		names[i] = memcachedKey(writes[i].Key)
	}
	f.each(names, func(s *memcachedServer, idx []int) {
		if base.AnyUpTo(writes) {
			s.writeSparingNewer(ctx, names, idx, writes, errs)
		} else {
			s.writeMulti(ctx, names, idx, writes, nil, errs)
		}
	})
}

// Stats implements Statter. Servers are numbered from 0 in the order of the URL.
func (m *Store) Stats() []base.Stat {
	var out []base.Stat
	for i, s := range m.Current().servers {
		out = append(out, s.Stats(i,
			base.Stat{Name: "timeouts", Value: s.timedOut.Load()},
			base.Stat{Name: "retries", Value: s.retries.Load()},
			base.Stat{Name: "dials", Value: s.dials.Load()},
			base.Stat{Name: "busy", Value: int64(len(s.busy) + len(s.pipe.turn))},
		)...)
	}
	return out
}

// EachServer returns a list for each server in use, those of pinned lists included.
func (m *Store) EachServer() (all []fleet.List) {
	for _, member := range m.State().Members() {
		one := []*memcachedServer{member.(*memcachedServer)}
		all = append(all, &memcachedFleet{slots: one, servers: one})
	}
	return all
}

// SingleServers returns the addresses of the current list, or none if the caller dials them: they need not resolve then.
func (m *Store) SingleServers() (addrs []string) {
	if m.dial != nil {
		return nil
	}
	for _, server := range m.Current().servers {
		addrs = append(addrs, server.Addr)
	}
	return addrs
}
