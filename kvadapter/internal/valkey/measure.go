package valkey

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// valkeyGauge holds the measurements of a site. The turn of its meter guards it.
type valkeyGauge struct {
	meter     *fleet.Meter             // of the backend; it receives evictions and resets
	primaries map[string]fleet.Figures // the last INFO of each primary, by address

	itemLimit atomic.Pointer[base.ItemLimit] // of the last measurement, or nil; writes read it without the turn
}

// Measure implements fleet.List. It asks all servers concurrently.
func (s *valkeySite) Measure(ctx context.Context) (fleet.Room, error) {
	primaries, err := s.readPrimaries(ctx)
	if ctx.Err() == nil {
		s.SetUnreachable(err != nil && !s.IsDown() && s.ping() != nil)
	}
	if len(primaries) > 0 {
		s.gauge.note(primaries)
	}
	capacity := s.gauge.capacity()
	m := base.Measurement{Capacity: capacity, Memory: capacity, Used: s.gauge.used(), ReportsResets: s.gauge.reportsResets()}
	for _, addr := range slices.Sorted(maps.Keys(s.gauge.primaries)) {
		m.ItemLimit.Lower(base.ItemLimit{Bytes: s.gauge.primaries[addr].Number(maxBulk), Server: addr, Setting: maxBulk})
	}
	s.gauge.itemLimit.Store(new(m.ItemLimit))
	return fleet.Room{Measurement: m, Cost: valkeyCost(len(s.options.prefix))}, err
}

// readPrimaries returns the INFO of each primary. For one that does not respond, it is the last INFO.
func (s *valkeySite) readPrimaries(ctx context.Context) (map[string]fleet.Figures, error) {
	client, err := s.clientIfUp(ctx)
	if err != nil {
		return nil, err
	}
	nodes := client.Nodes()
	addrs := slices.Sorted(maps.Keys(nodes))
	infos, errs := make([]fleet.Figures, len(addrs)), make([]error, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() {
			infos[i], errs[i] = s.readInfo(ctx, nodes[addr])
			if info := infos[i]; errs[i] == nil && info["run_id"] != "" && takesWrites(client, info) {
				s.addMaxBulk(ctx, client, nodes[addr], info, s.gauge.primaries[addr])
			}
		})
	}
	wg.Wait()
	primaries := make(map[string]fleet.Figures)
	for i, addr := range addrs {
		info := infos[i]
		if errs[i] != nil {
			info = s.gauge.primaries[addr]
		}
		if len(info) > 0 && takesWrites(client, info) {
			primaries[addr] = info
		}
	}
	err = cmp.Or(errs...)
	isReplica := func(info fleet.Figures) bool { return info["role"] == "slave" }
	if err == nil && len(primaries) == 0 && slices.ContainsFunc(infos, isReplica) {
		_, _, err = s.primaries(ctx) // it looks for the new primary, or else marks the server as down
	}
	return primaries, err
}

// clientIfUp returns the client for a request that does not count in the site's health or statistics.
func (s *valkeySite) clientIfUp(ctx context.Context) (valkey.Client, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if err := s.RejectIfDown(0); err != nil {
		return nil, err
	}
	client, err := s.connect()
	if err != nil {
		return nil, s.explain(ctx, err)
	}
	return client, nil
}

// withTimeout bounds a request by the timeout of the URL.
func (s *valkeySite) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, s.options.Timeout, s.Unavailable(fmt.Sprintf("no answer within %v", s.options.Timeout)))
}

// readInfo returns the statistics of one server. They are empty if it does not know INFO.
func (s *valkeySite) readInfo(ctx context.Context, c valkey.Client) (fleet.Figures, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	results, err := s.ask(ctx, c, c.B().Info().Section("all").Build().ToRetryable())
	if err != nil {
		return nil, err
	}
	text, err := results[0].ToString()
	_, replied := valkey.IsValkeyErr(err)
	unknown := replied && !hasCode(err, "BUSY") && !hasCode(err, "NOPERM")
	if err != nil && !unknown {
		return nil, s.explain(ctx, err)
	}
	info := parseInfo(text)
	if info["cluster_enabled"] != "1" || info["role"] == "slave" || info.Number("maxmemory") == 0 {
		return info, nil
	}
	nodes, err := s.askText(ctx, c, c.B().ClusterNodes().Build().ToRetryable())
	info[ownSlots] = strconv.Itoa(parseClusterNodes(nodes).slotCount())
	return info, err
}

// ownSlots is the figure that readInfo adds for a primary of a Cluster: the number of its slots.
const ownSlots = "attune_own_slots"

// parseInfo reads the reply to INFO. Of the statistics of a command it keeps the number of calls.
func parseInfo(text string) fleet.Figures {
	info := make(fleet.Figures)
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		if calls, ok := strings.CutPrefix(value, "calls="); ok {
			value, _, _ = strings.Cut(calls, ",")
		}
		info[name] = value
	}
	return info
}

// reportsResets reports whether the primaries are known, and each has the ID that changes with a restart.
func (g *valkeyGauge) reportsResets() bool {
	for _, info := range g.primaries {
		if info["run_id"] == "" {
			return false
		}
	}
	return len(g.primaries) > 0
}

// note keeps the INFO of the primaries, and counts what has happened since the last call.
func (g *valkeyGauge) note(primaries map[string]fleet.Figures) {
	last := g.primaries
	g.primaries = primaries
	if last == nil {
		return
	}
	for addr, info := range primaries {
		before := last[addr]
		if before == nil || before["run_id"] != info["run_id"] {
			g.meter.Resets.Add(1)
			continue // a promoted server may have evicted long ago
		}
		called := func(command string) bool { return info.Number(command) != before.Number(command) }
		if called("cmdstat_flushall") || called("cmdstat_flushdb") || called("cmdstat_swapdb") {
			g.meter.Resets.Add(1)
		}
		g.meter.Evictions.Add(info.Growth(before, "evicted_keys"))
	}
}

// capacity returns what the primaries hold when the first one is full. Each gets keys in proportion to its slots.
func (g *valkeyGauge) capacity() int64 {
	var limited []int64
	for _, info := range g.primaries {
		switch slots := info.Number(ownSlots); {
		case info.Number("maxmemory") == 0:
		case info[ownSlots] == "":
			limited = append(limited, valkeyCapacity(info)*int64(len(g.primaries)))
		case slots > 0:
			limited = append(limited, int64(min(float64(valkeyCapacity(info))*clusterSlots/float64(slots), fleet.MaxFigure)))
		}
	}
	if limited == nil {
		return 0
	}
	return fleet.Spread(slices.Min(limited), len(g.primaries))
}

// used returns Measurement.Used.
func (g *valkeyGauge) used() (bytes int64) {
	for _, info := range g.primaries {
		if info.Number("maxmemory") > 0 {
			besides := info.Number("used_memory_startup") + info.Number("mem_clients_normal") + info.Number("mem_replication_backlog")
			bytes += max(info.Number("used_memory")-besides, 0)
		}
	}
	return bytes
}

// valkeyBuffers is the memory in bytes that is left for the buffers of clients, which count towards maxmemory.
const valkeyBuffers = 4 << 20

// valkeyCapacity returns the bytes that records can take in a server with a maxmemory. It is never 0, which would
// mean that there is no limit.
func valkeyCapacity(info fleet.Figures) int64 {
	free := info.Number("maxmemory") - info.Number("used_memory_startup")
	if info["repl_backlog_active"] == "1" {
		free -= info.Number("repl_backlog_size")
	}
	return max(free-min(free/4, free/32+valkeyBuffers), 1)
}
