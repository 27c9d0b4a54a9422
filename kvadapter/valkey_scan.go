package kvadapter

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valkey-io/valkey-go"
	"github.com/zeebo/xxh3"
)

const (
	// valkeyPage is about how many keys one SCAN returns.
	valkeyPage = 1000
	// A census takes a hundredth of the time at most, and begins once a minute at most.
	censusPause = time.Minute
	censusShare = 100
)

// valkeyNode is a server that accepts writes.
type valkeyNode struct {
	client valkey.Client
	run    string // run_id: changes at each start
}

// primaries returns the servers that have all records: one, or those of a Cluster.
func (s *valkeySite) primaries(ctx context.Context) (nodes []valkeyNode, err error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	client, err := s.connect()
	if err != nil {
		return nil, s.explain(ctx, err)
	}
	for _, c := range client.Nodes() {
		text, err := c.Do(ctx, c.B().Info().Section("server", "replication").Build()).ToString()
		if err != nil {
			return nil, s.explain(ctx, err)
		}
		node := valkeyNode{client: c}
		primary := true
		for line := range strings.Lines(text) {
			switch name, value, _ := strings.Cut(strings.TrimSpace(line), ":"); name {
			case "run_id":
				node.run = value
			case "role":
				primary = value == "master"
			}
		}
		if primary {
			nodes = append(nodes, node)
		}
	}
	return nodes, nil
}

// Scan implements Scanner.
func (v *valkeyStore) Scan(ctx context.Context, fn func(key []byte, stamp Stamp, size int) bool) error {
	return v.Sift(ctx, nil, fn)
}

// Sift implements Keeper. Only stamps and lengths are read, not values.
func (v *valkeyStore) Sift(ctx context.Context, wanted func(key []byte) bool, fn func(key []byte, stamp Stamp, size int) bool) error {
	s := v.site.Load()
	return s.list(ctx, func(c valkey.Client, names []string) (bool, error) {
		commands := make(valkey.Commands, 0, 2*len(names))
		kept := names[:0]
		for _, name := range names {
			if wanted == nil || wanted([]byte(name[len(s.options.prefix):])) {
				kept = append(kept, name)
				commands = append(commands, c.B().Getrange().Key(name).Start(0).End(memcachedStampSize-1).Build(), c.B().Strlen().Key(name).Build())
			}
		}
		if len(kept) == 0 {
			return true, nil
		}
		results := c.DoMulti(ctx, commands...)
		for i, name := range kept {
			head, err := results[2*i].AsBytes()
			size, failed := results[2*i+1].AsInt64()
			if notText(err) {
				continue
			}
			if err = cmp.Or(err, failed); err != nil {
				return false, s.explain(ctx, err)
			}
			text, rec, ok := parseMemcachedRecord(head)
			if ok && text == nil && !fn([]byte(name[len(s.options.prefix):]), rec.Stamp, int(size)-memcachedStampSize) {
				return false, nil
			}
		}
		return true, nil
	})
}

// Keys implements Lister.
func (v *valkeyStore) Keys(ctx context.Context, fn func(key []byte) bool) error {
	s := v.site.Load()
	return s.list(ctx, func(_ valkey.Client, names []string) (bool, error) {
		for _, name := range names {
			if ctx.Err() != nil {
				return false, context.Cause(ctx)
			}
			if !fn([]byte(name[len(s.options.prefix):])) {
				return false, nil
			}
		}
		return true, nil
	})
}

// list calls fn with the names of all records, a page at a time, until it returns false. A server
// that resizes its table lists some twice: the hashes of all are kept to leave these out, 8 bytes
// and the table's overhead for each.
func (s *valkeySite) list(ctx context.Context, fn func(c valkey.Client, names []string) (more bool, err error)) error {
	nodes, err := s.primaries(ctx)
	if err != nil {
		return err
	}
	seen := make(map[uint64]struct{})
	for _, node := range nodes {
		for cursor := uint64(0); ; {
			scan := node.client.B().Scan().Cursor(cursor).Match(globEscape(s.options.prefix) + "*").Count(valkeyPage).Build()
			page, err := node.client.Do(ctx, scan).AsScanEntry()
			if err != nil {
				return s.explain(ctx, err)
			}
			names := page.Elements[:0]
			for _, name := range page.Elements {
				h := xxh3.HashString(name)
				if _, again := seen[h]; !again {
					seen[h] = struct{}{}
					names = append(names, name)
				}
			}
			if more, err := fn(node.client, names); !more || err != nil {
				return err
			}
			if cursor = page.Cursor; cursor == 0 {
				break
			}
		}
	}
	return nil
}

// globEscape is a pattern that matches text alone.
func globEscape(text string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`).Replace(text)
}

// valkeyCensus counts foreign keys, so that DBSIZE, which costs nothing, can be used for counting.
type valkeyCensus struct {
	running  atomic.Bool
	restarts atomic.Int64

	mu      sync.Mutex
	taken   bool
	foreign int64
	next    time.Time       // when to take the next one
	runs    map[string]bool // of all servers seen
}

// Items implements Counter. Keys without the prefix do not count, as of the last census.
func (v *valkeyStore) Items(ctx context.Context) (int64, error) {
	s := v.site.Load()
	nodes, err := s.primaries(ctx)
	if err != nil {
		return 0, err
	}
	s.census.note(nodes)
	s.census.mu.Lock()
	taken, due := s.census.taken, time.Now().After(s.census.next)
	s.census.mu.Unlock()
	if !taken {
		if err := s.count(ctx); err != nil {
			return 0, err
		}
	} else if due {
		s.tasks.run(&s.census.running, func(ctx context.Context) { _ = s.count(ctx) }) // the last one holds
	}
	all, err := s.size(ctx, nodes)
	s.census.mu.Lock()
	defer s.census.mu.Unlock()
	return max(all-s.census.foreign, 0), err
}

// size counts all keys, foreign ones too.
func (s *valkeySite) size(ctx context.Context, nodes []valkeyNode) (all int64, err error) {
	for _, node := range nodes {
		n, err := node.client.Do(ctx, node.client.B().Dbsize().Build()).AsInt64()
		if err != nil {
			return 0, s.explain(ctx, err)
		}
		all += n
	}
	return all, nil
}

// count takes a census.
func (s *valkeySite) count(ctx context.Context) error {
	began, ours := time.Now(), int64(0)
	err := s.list(ctx, func(_ valkey.Client, names []string) (bool, error) {
		ours += int64(len(names))
		return true, nil
	})
	if err != nil {
		return err
	}
	nodes, err := s.primaries(ctx)
	if err != nil {
		return err
	}
	all, err := s.size(ctx, nodes)
	if err != nil {
		return err
	}
	c := &s.census
	c.mu.Lock()
	defer c.mu.Unlock()
	c.taken, c.foreign = true, max(all-ours, 0)
	c.next = time.Now().Add(max(censusPause, censusShare*time.Since(began)))
	return nil
}

// note counts servers that have started, or been promoted, since the last call: they may
// lack records, or have old ones.
func (c *valkeyCensus) note(nodes []valkeyNode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.runs == nil
	if first {
		c.runs = make(map[string]bool)
	}
	for _, node := range nodes {
		if !c.runs[node.run] {
			if c.runs[node.run] = true; !first {
				c.restarts.Add(1)
			}
		}
	}
}

// Restarts implements Keeper.
func (v *valkeyStore) Restarts() int64 { return v.site.Load().census.restarts.Load() }
