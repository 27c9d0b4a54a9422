package view

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/servers/stat"
)

// trafficTimeout limits a query of a controller's statistics.
const trafficTimeout = time.Second

// traffic is the load of a controller since the previous query or, at the first query, since the controller started.
type traffic struct {
	Name     string  `json:"name"`
	Commands float64 `json:"commands_per_second"`
	Gets     uint64  `json:"gets"`
	Hits     uint64  `json:"hits"`
	Error    string  `json:"error,omitempty"`
}

// row returns t as a row of a table.
func (t *traffic) row() []string {
	switch {
	case t.Error != "":
		return []string{t.Name, "unknown: " + t.Error}
	case t.Gets == 0:
		return []string{t.Name, fmt.Sprintf("%.0f", t.Commands), "-"}
	}
	return []string{t.Name, fmt.Sprintf("%.0f", t.Commands), fmt.Sprintf("%.1f %%", 100*float64(t.Hits)/float64(t.Gets))}
}

// counters are a controller's cumulative statistics since its start.
type counters struct {
	at                   time.Time
	uptime               uint64
	commands, gets, hits uint64
}

// rates are the counters of the last query, by controller.
type rates map[string]counters

// since returns the traffic of each controller of s since the previous call, and stores the new counters in r.
// It queries the controllers concurrently, at their client addresses. If s has no members, it queries the
// single controller at addr.
func (r *rates) since(ctx context.Context, s *status.Summary, addr string, login client.Access) []traffic {
	var all []traffic
	var addrs []string
	for _, m := range s.Members {
		if m.State == status.Ready || m.State == status.Alive {
			all, addrs = append(all, traffic{Name: m.Name}), append(addrs, m.Listen)
		}
	}
	if len(s.Members) == 0 {
		all, addrs = []traffic{{Name: s.Name}}, []string{addr}
	}
	now := make([]counters, len(all))
	var wait sync.WaitGroup
	for i := range all {
		wait.Go(func() {
			var err error
			now[i], err = readCounters(ctx, addrs[i], login)
			if err != nil {
				all[i].Error = err.Error()
			}
		})
	}
	wait.Wait()
	was := *r
	*r = make(rates)
	for i := range all {
		if all[i].Error != "" {
			continue
		}
		all[i].between(was[all[i].Name], now[i])
		(*r)[all[i].Name] = now[i]
	}
	return all
}

// between computes the load between two queries, or since the controller's start if was is the zero value.
func (t *traffic) between(was, is counters) {
	took := is.at.Sub(was.at).Seconds()
	if was.at.IsZero() || is.uptime < was.uptime || is.commands < was.commands || is.gets < was.gets || is.hits < was.hits {
		was, took = counters{}, float64(max(is.uptime, 1)) // it was restarted, or its statistics were reset
	}
	t.Commands = float64(is.commands-was.commands) / took
	t.Gets, t.Hits = is.gets-was.gets, is.hits-was.hits
}

// readCounters reads the counters of the controller at addr.
func readCounters(ctx context.Context, addr string, login client.Access) (n counters, err error) {
	ctx, cancel := context.WithTimeout(ctx, trafficTimeout)
	defer cancel()
	c := client.New(addr)
	defer c.Close()
	c.Timeout, c.Access = trafficTimeout, login
	err = c.Raw(ctx, []byte("stats\r\n"), func(line, _ []byte) bool {
		name, value, ok := stat.Parse(line)
		if !ok {
			return false
		}
		v, _ := strconv.ParseUint(value, 10, 64) // 0 if it is not a number
		n.add(name, v)
		return true
	})
	n.at = time.Now()
	return n, err
}

// add adds a line of stats.
func (n *counters) add(name string, v uint64) {
	switch name {
	case "uptime":
		n.uptime = v
	case "cmd_get":
		n.commands, n.gets = n.commands+v, v
	case "get_hits":
		n.hits = v
	case "cmd_set", "cmd_touch", "cmd_flush", "delete_hits", "delete_misses",
		"incr_hits", "incr_misses", "decr_hits", "decr_misses":
		n.commands += v
	}
}
