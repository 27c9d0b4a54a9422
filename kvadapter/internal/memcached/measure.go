package memcached

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/servers/stat"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// memcachedGauge holds the measurements of one server.
type memcachedGauge struct {
	meter  *fleet.Meter                     // of the backend; it receives evictions and resets
	last   atomic.Pointer[memcachedReading] // nil until the server has reported statistics
	stored atomic.Int64                     // bytes of records since the last check of the free pages
	// proxies is set if the server is memcached's own proxy. That answers commands without a key for its unused cache.
	proxies atomic.Bool

	turn  chan struct{} // capacity 1: held during a measurement, so that readings are compared in order
	pause time.Time     // a proxy is not asked before this time; guarded by turn
}

// Measure implements fleet.List. It asks all servers concurrently.
func (f *memcachedFleet) Measure(ctx context.Context) (fleet.Room, error) {
	errs := make([]error, len(f.servers))
	var wg sync.WaitGroup
	for i, s := range f.servers {
		wg.Go(func() {
			err := s.measure(ctx)
			if op, ok := errors.AsType[*net.OpError](err); ctx.Err() == nil {
				s.SetUnreachable(noAnswer(err) || (ok && op.Op == "dial"))
			}
			errs[i] = s.explainAside(ctx, err)
		})
	}
	wg.Wait()
	room := f.room()
	for _, s := range f.servers {
		room.ItemLimit.Lower(base.ItemLimit{Bytes: s.limit.maxSize.Load(), Server: s.Addr, Setting: "-I"})
	}
	return room, cmp.Or(errs...)
}

// room returns what the servers hold by their last readings. All slots get equally many keys, so the smallest one is
// the bound. A server without a reading is assumed to be like the others.
func (f *memcachedFleet) room() fleet.Room {
	slots := make(map[*memcachedServer]int64)
	for _, s := range f.slots {
		slots[s]++
	}
	m := base.Measurement{HasRoom: true, ReportsResets: true}
	var settings []slabSettings
	var capacity, memory int64 = math.MaxInt64, math.MaxInt64
	for s, n := range slots {
		r := s.gauge.last.Load()
		if r == nil || r.memory() == 0 {
			m.ReportsResets = false
			continue
		}
		capacity, memory = min(capacity, r.capacity()/n), min(memory, r.memory()/n)
		m.Used += r.used
		m.HasRoom = m.HasRoom && r.hasRoom()
		m.FixedPages = m.FixedPages || (!r.movesPages && r.evicts)
		if !slices.Contains(settings, r.slabs) {
			settings = append(settings, r.slabs)
		}
	}
	if settings == nil {
		return fleet.Room{Cost: defaultSlabs.cost()}
	}
	n := int64(len(f.slots))
	m.Capacity, m.Memory = fleet.Spread(n*capacity, len(f.servers)), fleet.Spread(n*min(memory, capacity), len(f.servers))
	return fleet.Room{Measurement: m, Cost: highestCost(settings)}
}

// Measure takes a reading of the server, and learns its item size limit and its time.
func (s *memcachedServer) measure(ctx context.Context) error {
	g := &s.gauge
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if time.Now().Before(g.pause) {
		return nil
	}
	settings, err := s.askFigures(ctx, "stats settings")
	if hungUp(err) {
		// A limit that is known stays: the server may only be stopping.
		s.limit.maxSize.CompareAndSwap(0, memcachedItemSize)
		if s.isProxy(ctx) {
			g.pause = time.Now().Add(proxyPause)
			return nil
		}
	}
	if err != nil {
		return err
	}
	s.limit.maxSize.Store(cmp.Or(settings.Number("item_size_max"), memcachedItemSize))
	g.proxies.Store(settings["proxy_enabled"] == "yes")
	stats, err := s.askFigures(ctx, "stats")
	if err != nil || len(stats) == 0 {
		return err
	}
	if unix := stats.Number("time"); unix > 0 {
		s.setClock(unix)
	}
	if g.proxies.Load() {
		g.last.Store(nil)
		return nil
	}
	slabs, err := s.askFigures(ctx, "stats slabs")
	g.note(newReading(settings, stats, slabs))
	return err
}

// isProxy reports whether the server answers a get, and then closes the connection at `stats`. A server that is
// stopping, or a forwarded port without a server, closes it at both.
func (s *memcachedServer) isProxy(ctx context.Context) bool {
	if s.readStamps(ctx, []string{"attune-probe"}, []int{0}, make([]base.Expected, 1), make([]error, 1)) != nil {
		return false
	}
	_, err := s.askFigures(ctx, "stats settings")
	return hungUp(err)
}

// note keeps a reading, and counts what has happened since the one before.
func (g *memcachedGauge) note(r *memcachedReading) {
	defer g.last.Store(r)
	last := g.last.Load()
	if last == nil {
		return
	}
	r.classes = max(r.classes, last.classes)
	before := last.stats
	if restarted(before, r.stats) {
		before = nil
	}
	if before == nil || r.stats.Growth(before, "cmd_flush") > 0 {
		g.meter.Resets.Add(1)
	}
	for _, name := range []string{"evictions", "extstore_objects_evicted", "slab_reassign_evictions_nomem"} {
		g.meter.Evictions.Add(r.stats.Growth(before, name))
	}
}

// restarted reports whether two results of `stats` may be of different processes. In a container the pid is always the
// same, and the start time is exact only to a second or two, so counters are compared, too. `stats reset` therefore
// looks like a restart, which is as well: it may hide a flush.
func restarted(before, now fleet.Figures) bool {
	start := func(f fleet.Figures) int64 { return f.Number("time") - f.Number("uptime") }
	fell := func(name string) bool { return now.Number(name) < before.Number(name) }
	later := now["uptime"] != "" && start(now) > start(before)+1
	return later || now["pid"] != before["pid"] ||
		slices.ContainsFunc([]string{"uptime", "total_connections", "total_items", "bytes_read", "cmd_flush"}, fell)
}

// askFigures returns the response to a `stats` command. It is empty if the server rejects the command.
func (s *memcachedServer) askFigures(ctx context.Context, command string) (f fleet.Figures, err error) {
	err = s.callAside(ctx, func(c *ownConn) error {
		if _, err := io.WriteString(c, command+lineEnd); err != nil {
			return err
		}
		f, err = readFigures(c.in)
		return err
	})
	return f, err
}

// maxStatLines is several times the length of `stats slabs` with all classes in use.
const maxStatLines = 1 << 12

// readFigures reads the response to a `stats` command.
func readFigures(in *bufio.Reader) (fleet.Figures, error) {
	f := make(fleet.Figures)
	for n := range maxStatLines {
		raw, err := in.ReadSlice('\n')
		if hungUp(err) && (n > 0 || len(raw) > 0) {
			return nil, errCutOff // a proxy that rejects the command sends nothing
		}
		if err != nil {
			return nil, err
		}
		line := strings.TrimRight(string(raw), lineEnd)
		word, _, _ := strings.Cut(line, " ")
		switch name, value, isStat := stat.Parse(line); {
		case isStat:
			f[name] = value
		case word == "END", n == 0 && strings.HasSuffix(word, "ERROR"):
			return f, nil
		default:
			return nil, fmt.Errorf("it answered %.80q", line)
		}
	}
	return nil, fmt.Errorf("it answered with more than %d lines of statistics", maxStatLines)
}
