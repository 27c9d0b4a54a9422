package kvadapter

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tlsfiles"
	"github.com/attunekv/attune/internal/typed"
)

const (
	// memcachedTimeout is the default timeout.
	memcachedTimeout = 500 * time.Millisecond
	// memcachedMaxIdle is the default max_idle.
	memcachedMaxIdle = 64
	// memcachedBatch is the most keys of one request. memcached reads a whole
	// request before it answers, so the line should stay within its buffers.
	memcachedBatch = 100
)

// memcached stores records in one or many memcached servers. A key belongs to the server that
// gomemcache's own ServerList would choose (crc32 modulo the number of servers, in the order of
// the URL), so other tools find records where they expect them.
//
// Each server has a gomemcache client of its own, and a pipelined connection for small writes
// (memcachedPipe). So an error names its server, a failure closes the connections of that server
// only, and a hanging server holds no lock that others need.
//
// A call takes at most the timeout, and once more if it first waits for a connection. The end of
// a context is noticed before a request is sent, not during one: gomemcache has no contexts, and a
// batch has several.
//
// After some failures in a row a server counts as down: calls fail at once until it responds to a
// probe (serverHealth).
//
// A Put or Delete that timed out may still be executed, even after later ones: a server that was
// stopped reads what its kernel received meanwhile. The newest record is lost then, which the stamp
// shows: a miss, never a stale value. What did not reach the server's kernel is never executed (see
// memcachedConn.judge).
//
// memcached limits the size of an item, key and header included, to 1 MiB unless started with -I.
// A Put beyond that is ErrTooLarge, and memcached drops the previous record; Takes predicts it
// (memcachedLimit). When memory is short, memcached evicts the least recently used records, for
// which Get returns ErrNotFound.
type memcached struct {
	fleet    atomic.Pointer[memcachedFleet]
	tlsFiles func(tlsfiles.Names) (*tlsfiles.Files, error)

	mu    sync.Mutex // held while fleet is replaced; guards watch
	watch func(addr string, why error)
}

// memcachedFleet is the servers of a URL. It is immutable.
type memcachedFleet struct {
	slots   []*memcachedServer // by crc32 of the stored key; a server may have many
	servers []*memcachedServer // each once
}

var (
	_ Backend     = (*memcached)(nil)
	_ Batcher     = (*memcached)(nil)
	_ BatchWriter = (*memcached)(nil)
	_ Scanner     = (*memcached)(nil)
	_ Lister      = (*memcached)(nil)
	_ Counter     = (*memcached)(nil)
	_ Statter     = (*memcached)(nil)
	_ Fleet       = (*memcached)(nil)
)

const (
	memcachedScheme    = "memcached://"
	memcachedTLSScheme = "memcacheds://"
)

// newMemcached makes the backend of a URL
//
//	memcached://host:port[,host:port...][?timeout=500ms&max_idle=64]
//	memcached:///path/to/socket[,/path/to/socket...]
//	memcacheds://[user@]host:port[,host:port...][?password_file=..&ca=..&cert=..&key=..]
//
// With memcacheds, by TLS: the server's certificate must be for its host, and lead to one
// in the file ca or, without that, to one that the system trusts. With a user, by SASL PLAIN.
//
// A server listed twice gets twice the keys. timeout bounds one request, from dial to
// response, for each MiB that it transfers; max_idle is the number of connections that are
// kept, and of requests in progress, per server, without the one for small writes. Names are
// resolved when a connection is made, not before: a server may start later, and may move.
func newMemcached(spec string, o *options) (Backend, error) {
	m := &memcached{tlsFiles: o.tlsFiles}
	if err := m.Reconfigure(spec); err != nil {
		return nil, err
	}
	return m, nil
}

// Reconfigure implements Fleet. A server that is in both URLs, with the same options, keeps its
// connections and counters.
func (m *memcached) Reconfigure(spec string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.fleet.Load()
	if old == nil {
		old = new(memcachedFleet)
	}
	fleet, err := m.newFleet(spec, old)
	if err != nil {
		return err
	}
	for _, s := range fleet.servers {
		if !slices.Contains(old.servers, s) {
			m.watchServer(s)
		}
	}
	m.fleet.Store(fleet)
	for _, s := range old.servers {
		if !slices.Contains(fleet.servers, s) {
			s.close()
		}
	}
	return nil
}

// newFleet reuses old's unchanged servers.
func (m *memcached) newFleet(spec string, old *memcachedFleet) (*memcachedFleet, error) {
	scheme, rest, _ := strings.Cut(strings.TrimSpace(spec), "://")
	if scheme += "://"; scheme != memcachedScheme && scheme != memcachedTLSScheme {
		return nil, fmt.Errorf("backend %q: want memcached://host:port[,host:port...]; another kind of backend takes a restart", withoutPassword(spec))
	}
	u, err := parseServers(rest)
	if err != nil {
		return nil, fmt.Errorf("backend %q: %w", withoutPassword(spec), err)
	}
	options, err := parseMemcachedOptions(u, scheme == memcachedTLSScheme)
	if err != nil {
		return nil, err
	}
	access := memcachedAccess{user: options.user, passwordFile: options.passwordFile}
	if options.tls {
		if access.tls, err = m.tlsFiles(options.files); err != nil {
			return nil, fmt.Errorf("backend %s: %w", u, err)
		}
	}
	list := u.Host + u.Path
	if u.Host != "" {
		list = u.Host + strings.TrimSuffix(u.Path, "/")
	}
	fleet, known := new(memcachedFleet), make(map[string]*memcachedServer)
	for addr := range strings.SplitSeq(list, ",") {
		addr = strings.TrimSpace(addr)
		if err := checkMemcachedAddr(addr); err != nil {
			return nil, err
		}
		s := known[addr]
		if s == nil {
			i := slices.IndexFunc(old.servers, func(s *memcachedServer) bool {
				return s.addr == addr && s.options == options
			})
			if i >= 0 {
				s = old.servers[i]
			} else {
				s = newMemcachedServer(addr, options, access)
			}
			known[addr] = s
			fleet.servers = append(fleet.servers, s)
		}
		fleet.slots = append(fleet.slots, s)
	}
	return fleet, nil
}

// parseServers parses what follows the scheme. The list of servers bypasses url.Parse, which
// rejects an IPv6 address in it.
func parseServers(rest string) (*url.URL, error) {
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndexByte(rest[:end], '@') + 1
	u, err := url.Parse("memcached://" + rest[:start] + "list" + rest[end:])
	if err != nil {
		return nil, errors.Unwrap(err) // *url.Error quotes what it was given
	}
	u.Host = rest[start:end]
	return u, nil
}

// Watch implements Fleet.
func (m *memcached) Watch(fn func(addr string, why error)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.watch = fn
	for _, s := range m.fleet.Load().servers {
		m.watchServer(s)
	}
}

// watchServer reports changes of s to m.watch. The caller holds mu.
func (m *memcached) watchServer(s *memcachedServer) {
	if fn := m.watch; fn != nil {
		s.health.watchWith(func(why error) { fn(s.addr, why) })
	}
}

// Servers implements Fleet.
func (m *memcached) Servers() []Server {
	var out []Server
	for _, s := range m.fleet.Load().servers {
		out = append(out, Server{s.addr, s.health.down.Load() != nil, s.errors.Load(), s.latency.snapshot()})
	}
	return out
}

// memcachedOptions is a URL without its servers.
type memcachedOptions struct {
	timeout            time.Duration
	maxIdle            int
	tls                bool
	files              tlsfiles.Names
	user, passwordFile string
}

func parseMemcachedOptions(u *url.URL, tls bool) (o memcachedOptions, err error) {
	if _, password := u.User.Password(); password {
		return o, fmt.Errorf("backend %s: a password there could be read by others: write it to a file, and add password_file=FILE", u.Redacted())
	}
	if u.Fragment != "" || u.Opaque != "" {
		return o, fmt.Errorf("backend %s: want memcached://host:port[,host:port...], no fragment", u)
	}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return o, fmt.Errorf("backend %s: %w", u, err)
	}
	o = memcachedOptions{timeout: memcachedTimeout, maxIdle: memcachedMaxIdle, tls: tls, user: u.User.Username()}
	for name, values := range query {
		value := values[0]
		if len(values) > 1 {
			return o, fmt.Errorf("backend %s: option %s is given twice", u, name)
		}
		files := map[string]*string{"password_file": &o.passwordFile, "ca": &o.files.CA, "cert": &o.files.Cert, "key": &o.files.Key}
		switch {
		case name == "timeout":
			o.timeout, err = time.ParseDuration(value)
			if err != nil || o.timeout <= 0 {
				return o, fmt.Errorf("backend %s: timeout=%s: want a duration above 0, such as 500ms", u, value)
			}
		case name == "max_idle":
			o.maxIdle, err = strconv.Atoi(value)
			if err != nil || o.maxIdle < 1 {
				return o, fmt.Errorf("backend %s: max_idle=%s: want a number of connections, 1 or more", u, value)
			}
		case files[name] != nil && (tls || name == "password_file"):
			*files[name] = value
		case files[name] != nil:
			return o, fmt.Errorf("backend %s: option %s is for TLS: write memcacheds://", u, name)
		default:
			return o, fmt.Errorf("backend %s: unknown option %s: valid are timeout, max_idle, password_file, ca, cert, key", u, name)
		}
	}
	if (o.user == "") != (o.passwordFile == "") {
		return o, fmt.Errorf("backend %s: want both a user, as in user@host:port, and password_file=FILE, or neither", u)
	}
	if o.passwordFile != "" {
		if _, err := typed.Word(o.passwordFile); err != nil {
			return o, fmt.Errorf("backend %s: %w", u, err)
		}
	}
	return o, nil
}

// withoutPassword removes the password from a URL that cannot be parsed.
func withoutPassword(spec string) string {
	scheme, rest, _ := strings.Cut(spec, "://")
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		return scheme + "://..." + rest[at:]
	}
	return spec
}

// checkMemcachedAddr requires a port: with a default one, the 11212 of "cache1:11211,11212"
// would be a host, and keys would silently move.
func checkMemcachedAddr(addr string) error {
	if strings.HasPrefix(addr, "/") {
		return nil
	}
	host, port, err := net.SplitHostPort(addr)
	if n, bad := strconv.ParseUint(port, 10, 16); err != nil || !isHost(host) || bad != nil || n == 0 {
		return fmt.Errorf("backend memcached: server %q: want host:port or /path/to/socket", addr)
	}
	return nil
}

// isHost reports whether host is an IP address or may be a name. A name whose last
// label is a number is none: it is a mistyped IPv4 address.
func isHost(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	for _, r := range host {
		if !unicode.IsLetter(r) && !unicode.IsMark(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-._", r) {
			return false
		}
	}
	labels := strings.Split(strings.TrimSuffix(host, "."), ".")
	last := labels[len(labels)-1]
	return !slices.Contains(labels, "") && strings.Trim(last, "0123456789") != ""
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

// Get implements Backend.
func (m *memcached) Get(ctx context.Context, key attune.Key, buf []byte) (Record, error) {
	var rec [1]Record
	var err [1]error
	name := memcachedKey(key)
	m.fleet.Load().pick(name).getMulti(ctx, []string{name}, []int{0}, rec[:], err[:])
	if err[0] == nil && len(rec[0].Value) < Large && buf != nil {
		rec[0].Value = append(buf[:0], rec[0].Value...)
	}
	return rec[0], err[0]
}

// GetMulti implements Batcher, concurrently for all servers. Equal keys share their value's
// memory.
func (m *memcached) GetMulti(ctx context.Context, keys []attune.Key, recs []Record, errs []error) {
	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = memcachedKey(key)
	}
	m.fleet.Load().each(names, func(s *memcachedServer, idx []int) { s.getMulti(ctx, names, idx, recs, errs) })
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

// Put implements Backend.
func (m *memcached) Put(ctx context.Context, key attune.Key, rec Record) error {
	return m.Write(ctx, &Write{Key: key, Record: rec})
}

// Delete implements Backend. memcached finds records by text only: without it the record
// stays until it expires or is evicted, and its stamp matches no entry.
func (m *memcached) Delete(ctx context.Context, key attune.Key) error {
	return m.Write(ctx, &Write{Key: key, Delete: true})
}

// Write implements Keeper.
func (m *memcached) Write(ctx context.Context, w *Write) error {
	var err [1]error
	m.WriteMulti(ctx, []Write{*w}, err[:])
	return err[0]
}

// WriteMulti implements BatchWriter, concurrently for all servers.
func (m *memcached) WriteMulti(ctx context.Context, writes []Write, errs []error) {
	names := make([]string, len(writes))
	for i := range writes {
		names[i] = memcachedKey(writes[i].Key)
	}
	m.fleet.Load().each(names, func(s *memcachedServer, idx []int) { s.writeMulti(ctx, names, idx, writes, errs) })
}

// Close implements Backend.
func (m *memcached) Close() error {
	for _, s := range m.fleet.Load().servers {
		s.close()
	}
	return nil
}

// Stats implements Statter. Servers are numbered from 0 in the order of the URL.
func (m *memcached) Stats() []Stat {
	var out []Stat
	for i, s := range m.fleet.Load().servers {
		out = s.appendStats(out, "server_"+strconv.Itoa(i)+"_")
	}
	return out
}
