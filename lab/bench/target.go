package bench

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// A target is one server or cluster under test and the connections to it.
type target struct {
	o       *Options
	name    string   // A or B
	server  string   // as the options name it
	addrs   []string // the addresses in server; connection i uses addrs[i%len(addrs)]
	hashed  bool     // each address has keys of its own
	pids    PIDs     // empty if unknown
	version string   // as reported by the server; "" if unknown
	driver  *driver
	dialect dialect
	fill    []byte // see filler
	streams []*stream
}

// newTarget checks that there is a server at every address, and opens the
// connections.
func newTarget(ctx context.Context, o *Options, name, server string, pids PIDs) (*target, error) {
	t := &target{o: o, name: name, server: server, addrs: Addresses(server), pids: pids, driver: o.driver, fill: filler(o.Values.Max)}
	if strings.Contains(server, address.TLSPrefix) {
		t.driver = netDriver
	}
	if t.driver == nil {
		t.driver = bestDriver
	}
	var err error
	t.dialect, err = newDialect(o.Protocol)
	if err != nil {
		return nil, err
	}
	if _, err := t.serverCPU(); err != nil {
		return nil, err
	}
	var versions []string
	for _, addr := range t.addrs {
		v, err := t.probe(ctx, addr)
		if err != nil {
			return nil, err
		}
		if v != "" && !slices.Contains(versions, v) {
			versions = append(versions, v) // more than one during an upgrade
		}
	}
	t.version = strings.Join(versions, ", ")
	keys, err := keysByServer(o, server)
	if err != nil {
		return nil, err
	}
	t.hashed = keys != nil
	for i := range o.Conns {
		m := newMix(o, nil, i)
		if t.hashed {
			m.own = keys[i%len(keys)]
		}
		if o.Dist == "zipf" {
			m.zipf = newZipf(m.keys(), o.ZipfS)
		}
		t.streams = append(t.streams, &stream{id: i, t: t, mix: m})
	}
	if err := t.connect(ctx); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

// serverCPU returns the CPU time that the target's processes have used together.
func (t *target) serverCPU() (sum time.Duration, err error) {
	for _, pid := range t.pids {
		used, err := serverCPU(pid)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// probe requests the version, which every memcache server supports, to detect servers of other
// protocols.
func (t *target) probe(ctx context.Context, addr string) (version string, err error) {
	c, err := t.dial(ctx, addr)
	if err != nil {
		return "", err
	}
	defer c.Close()
	// If it fails, so does the read below.
	_ = c.SetDeadline(time.Now().Add(min(t.o.Timeout, 3*time.Second)))
	ask := textVersion
	if t.o.Protocol == "binary" {
		ask = binaryVersion
	}
	version, err = ask(c)
	if err != nil {
		return "", fmt.Errorf("%s does not respond like a memcache server: %w", addr, err)
	}
	return version, nil
}

// connect opens the missing connections: all at first, later those that were given up in an
// earlier pass.
func (t *target) connect(ctx context.Context) error {
	for _, s := range t.streams {
		if s.link != nil {
			continue
		}
		c, err := t.dial(ctx, t.addrs[s.id%len(t.addrs)])
		if err != nil {
			return fmt.Errorf("connection %d: %w", s.id, err)
		}
		s.link, err = t.driver.attach(c)
		if err != nil {
			return fmt.Errorf("connection %d: %w", s.id, err)
		}
	}
	return nil
}

func (t *target) dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, t.o.Timeout)
	defer cancel()
	if t.o.Dial != nil {
		return t.o.Dial(ctx, addr)
	}
	server, _, err := address.ParseServer(addr)
	if err != nil {
		return nil, err
	}
	return lookup.Dial(ctx, server.Network(), server.Target())
}

func (t *target) close() {
	for _, s := range t.streams {
		if s.link != nil {
			s.link.close()
			s.link = nil
		}
	}
}

// prefillDepth is the minimal pipeline of the prefill, which is not measured.
const prefillDepth = 16

// prefill sets every key once.
func (t *target) prefill(ctx context.Context) error {
	if !t.hashed {
		return t.setKeys(ctx)
	}
	for i := range t.addrs {
		one := *t
		one.streams = slices.DeleteFunc(slices.Clone(t.streams), func(s *stream) bool { return s.id%len(t.addrs) != i })
		if err := one.setKeys(ctx); err != nil {
			return err
		}
	}
	return nil
}

// setKeys sets every key of the streams once. All streams must use the same keys.
func (t *target) setKeys(ctx context.Context) error {
	p, keys := newPass(t.o, "prefill "+t.name, 0, 0), t.streams[0].mix.keys()
	p.prefill, p.interval, p.limit, p.depth = true, 0, keys, max(t.o.Pipeline, prefillDepth)
	got := t.run(ctx, p)
	if bad := keys - got.stored; bad > 0 && ctx.Err() == nil {
		return fmt.Errorf("prefill of %s: %d of %d keys were not stored: %s", t.server, bad, keys, got.firstErr)
	}
	return nil
}

// warm runs the load without recording results.
func (t *target) warm(ctx context.Context, stage string) error {
	if err := t.connect(ctx); err != nil {
		return err
	}
	t.run(ctx, newPass(t.o, stage, t.o.Warmup, 0))
	return nil
}

// measure runs one round.
func (t *target) measure(ctx context.Context, stage string) (*Measure, error) {
	if err := t.connect(ctx); err != nil {
		return nil, err
	}
	server, err := t.serverCPU()
	if err != nil {
		return nil, err
	}
	own := ownCPU()
	m := &Measure{outcome: *t.run(ctx, newPass(t.o, stage, t.o.Duration, t.o.Ops))}
	m.own = ownCPU() - own
	after, err := t.serverCPU()
	m.server = after - server
	m.hasServer = len(t.pids) > 0 && err == nil // without it, the other results are still valid
	m.summarize()
	return m, err
}
