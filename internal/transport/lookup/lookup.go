// Package lookup resolves host names for callers whose timeouts are shorter than a slow lookup.
//
// If the first name server in resolv.conf is dead, each lookup takes about 5 s. A caller that cancelled its lookup after
// 500 ms, and then began another, would never get an address. So a lookup continues when its caller gives up, and the
// process remembers the last result for each name. That result stands in only while a newer lookup is slow: as long as
// the name servers respond in time, each call gets their current answer.
//
// The name localhost is never looked up: it stands for 127.0.0.1 and ::1.
//
// A part of a server owns a [Resolver], so that its lookups end when it is closed. Other callers use [Dial] and [IPs],
// whose lookups belong to the process, and end within [Timeout]. A caller with a single attempt first waits for the
// lookups: for all of them with [Await], or for those that it needs with [Each].
package lookup

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/transport/address"
)

const (
	// Timeout limits a lookup. It leaves time for two dead name servers and some search domains.
	Timeout = 30 * time.Second
	// recentFor is how long a result shows how slow the next lookup will be.
	recentFor = time.Minute
	// maxResults bounds the names whose results are remembered.
	maxResults = 4096
)

var loopback4 = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Source looks a host name up, and returns when ctx ends.
type Source func(ctx context.Context, host string) ([]netip.Addr, error)

// question is what a lookup asks for.
type question struct {
	family string // ip4, ip6, or ip for both
	host   string
}

// Resolver owns running lookups, at most one for each question. The zero value is ready for use, and the methods may be called
// concurrently.
type Resolver struct {
	DNS    *net.Resolver // nil: [net.DefaultResolver]
	Source Source        // replaces DNS, unless it is nil. Its answers count as complete

	own     resultTable // the results of DNS or Source, which no other Resolver may use
	wait    sync.WaitGroup
	mu      sync.Mutex // guards the rest, and additions to wait
	running map[question]*flight
	closed  bool
}

// result is the outcome of a lookup. The zero value stands for none.
type result struct {
	ips   []netip.Addr
	err   error
	took  time.Duration
	ended time.Time
}

func (r result) recent() bool { return time.Since(r.ended) < recentFor }

func (r result) values() ([]netip.Addr, error) { return slices.Clone(r.ips), r.err }

// flight is a running lookup.
type flight struct {
	began  time.Time
	cancel context.CancelFunc
	done   chan struct{} // closed when result is set
	result result
}

// IPs returns the distinct addresses of a host, which is a name or an address, in the resolver's order. If an earlier
// lookup of the name has ended, IPs waits for at most half of the time that ctx has left, and then returns the result of
// that lookup. If ctx ends first, the lookup continues, and the error is a [*net.DNSError].
func (r *Resolver) IPs(ctx context.Context, host string) ([]netip.Addr, error) {
	switch h := address.Host(host); {
	case h.IsIP():
		return []netip.Addr{h.IP()}, nil
	case h.IsLocalhost():
		return []netip.Addr{loopback4, netip.IPv6Loopback()}, nil
	}
	return r.ask(ctx, question{"ip", host})
}

// ask answers a question about a name, as [Resolver.IPs] describes.
func (r *Resolver) ask(ctx context.Context, q question) ([]netip.Addr, error) {
	last := r.results().get(q)
	f := r.start(q)
	if f == nil {
		once := Resolver{DNS: r.DNS, Source: r.Source}
		defer once.Close()
		return once.ask(ctx, q)
	}
	var impatient <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok && !last.ended.IsZero() {
		patience := time.Until(deadline) / 2
		if last.err == nil && last.recent() && last.took > patience {
			return last.values()
		}
		impatient = time.After(patience - time.Since(f.began))
	}
	select {
	case <-f.done:
		return f.result.values()
	case <-impatient:
		return last.values()
	case <-ctx.Done():
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, &net.DNSError{Name: q.host, Err: "operation was canceled", UnwrapErr: ctx.Err()}
	}
	// It is no timeout, which callers would report as that of their server.
	return nil, &net.DNSError{Name: q.host, Err: "no name server has answered yet", IsTemporary: true}
}

func (r *Resolver) results() *resultTable {
	if r.DNS == nil && r.Source == nil {
		return &systemResults
	}
	return &r.own
}

// start returns the running lookup for q, which it starts if there is none. After Close it returns nil.
func (r *Resolver) start(q question) *flight {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil
	}
	if f := r.running[q]; f != nil {
		return f
	}
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	f := &flight{began: time.Now(), cancel: cancel, done: make(chan struct{})}
	if r.running == nil {
		r.running = make(map[question]*flight)
	}
	r.running[q] = f
	r.wait.Go(func() {
		defer cancel()
		ips, err := r.lookUp(ctx, q)
		if err == nil && len(ips) == 0 {
			err = &net.DNSError{Name: q.host, Err: "no such host", IsNotFound: true}
		}
		f.result = result{ips: distinct(ips), err: err, took: time.Since(f.began), ended: time.Now()}
		if !errors.Is(ctx.Err(), context.Canceled) {
			r.results().put(q, f.result)
		}
		r.mu.Lock()
		delete(r.running, q)
		r.mu.Unlock()
		close(f.done)
	})
	return f
}

func (r *Resolver) lookUp(ctx context.Context, q question) ([]netip.Addr, error) {
	if r.Source != nil {
		return r.Source(ctx, q.host)
	}
	dns := cmp.Or(r.DNS, net.DefaultResolver)
	if q.family != "ip" { // otherwise a failure in one search domain would end as "no such host" in the next
		dns = &net.Resolver{PreferGo: dns.PreferGo, Dial: dns.Dial, StrictErrors: true}
	}
	return dns.LookupNetIP(ctx, q.family, q.host)
}

func distinct(ips []netip.Addr) (all []netip.Addr) {
	for _, ip := range ips {
		if !slices.Contains(all, ip.Unmap()) {
			all = append(all, ip.Unmap())
		}
	}
	return all
}

// Close cancels the running lookups, and waits for them. r may still be used, but its lookups then end with their calls.
func (r *Resolver) Close() {
	r.mu.Lock()
	r.closed = true
	for _, f := range r.running {
		f.cancel()
	}
	r.mu.Unlock()
	r.wait.Wait()
}

// shared runs the lookups of callers without a Resolver. It is never closed, as a lookup that ended with its call could
// not replace the result that stood in for it.
var shared Resolver

// IPs is [Resolver.IPs] for a caller without a Resolver. A lookup that has succeeded within the last minute is not
// repeated.
func IPs(ctx context.Context, host string) ([]netip.Addr, error) {
	if last := shared.results().get(question{"ip", host}); last.err == nil && last.recent() {
		return last.values()
	}
	return shared.IPs(ctx, host)
}

// Each looks hosts up concurrently, and yields each one when its lookup ends, without addresses if that has failed.
func Each(ctx context.Context, source Source, hosts []string) iter.Seq2[string, []netip.Addr] {
	return func(yield func(string, []netip.Addr) bool) {
		var wait sync.WaitGroup
		defer wait.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		found, ended := make([][]netip.Addr, len(hosts)), make(chan int, len(hosts))
		for i, host := range hosts {
			wait.Go(func() {
				found[i], _ = source(ctx, host)
				ended <- i
			})
		}
		for range hosts {
			if i := <-ended; !yield(hosts[i], found[i]) {
				return
			}
		}
	}
}

// Await calls [IPs] for the hosts of some addresses concurrently, and so waits for at most [Timeout]. Calls with short
// timeouts then get their results, however slow the name servers are.
//
// found has the IP addresses for each of addrs, or none if the lookup has failed or the address is not host:port.
func Await(ctx context.Context, addrs ...string) (found [][]netip.Addr) {
	found = make([][]netip.Addr, len(addrs))
	var wait sync.WaitGroup
	for i, addr := range addrs {
		if a, _ := address.ParseTCP(addr); a.Host() != "" {
			wait.Go(func() { found[i], _ = IPs(ctx, string(a.Host())) })
		}
	}
	wait.Wait()
	return found
}

// systemResults has the results of [net.DefaultResolver]. All Resolvers share it, so that a new one knows them, too.
var systemResults resultTable

// resultTable has the last result for each question.
type resultTable struct {
	mu   sync.Mutex
	last map[question]result // guarded by mu
}

func (t *resultTable) get(q question) result {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last[q]
}

func (t *resultTable) put(q question, r result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last == nil || len(t.last) >= maxResults {
		t.last = make(map[question]result) // the names in use return with their next lookups
	}
	t.last[q] = r
}
