package valkey

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valkey-io/valkey-go"
)

// The pause after a census is at least censusPause, and at least censusShare times the duration of the census. A
// restart of a server ends the pause.
const (
	censusPause = time.Minute
	censusShare = 100
)

// valkeyCensus counts the foreign keys, which lack the prefix, so that Items can subtract them from DBSIZE, which
// is cheap. It lists all keys, which takes seconds for millions of them, so it runs in the background.
type valkeyCensus struct {
	restarts atomic.Int64

	mu      sync.Mutex
	running chan struct{} // closed when the census in progress ends; nil if there is none
	taken   bool
	foreign int64
	next    time.Time       // when to take the next one
	runs    map[string]bool // run_ids of the primaries at the last call of Items
}

// Items implements Counter. It subtracts the foreign keys that the last census found. Until the first census has
// ended, the count includes foreign keys.
func (v *Store) Items(ctx context.Context) (int64, error) {
	s := v.Current()
	_, nodes, err := s.primaries(ctx)
	if err != nil {
		return 0, err
	}
	s.census.note(nodes)
	if first := s.startCensus(); first != nil {
		awaitBriefly(ctx, first)
	}
	all, err := s.size(ctx, nodes)
	s.census.mu.Lock()
	defer s.census.mu.Unlock()
	return max(all-s.census.foreign, 0), err
}

// awaitBriefly waits for done, but for at most half of the time until the deadline of ctx.
func awaitBriefly(ctx context.Context, done <-chan struct{}) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// startCensus starts a census if one is due. While the first one runs, it returns a channel that is
// closed at its end.
func (s *valkeySite) startCensus() (first <-chan struct{}) {
	c := &s.census
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil && time.Now().After(c.next) {
		if s.Tasks.Start(s.takeCensus) {
			c.running = make(chan struct{})
		}
	}
	if c.taken {
		return nil
	}
	return c.running
}

// takeCensus counts the foreign keys. If that fails, the previous number stays in use, and the next call of Items
// tries again.
func (s *valkeySite) takeCensus(ctx context.Context) {
	c := &s.census
	began, restarts := time.Now(), c.restarts.Load()
	foreign, err := s.countForeign(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && restarts == c.restarts.Load() {
		c.taken, c.foreign = true, foreign
		c.next = time.Now().Add(max(censusPause, censusShare*time.Since(began)))
	}
	close(c.running)
	c.running = nil
}

// countForeign returns about how many keys lack the prefix. It keeps nothing of the keys, so one that a server lists
// twice counts twice. An overestimate costs at most a needless backfill.
func (s *valkeySite) countForeign(ctx context.Context) (foreign int64, err error) {
	l, err := s.layout(ctx)
	if err != nil {
		return 0, err
	}
	own := func(_ int, name string) bool { return strings.HasPrefix(name, s.options.prefix) }
	_, err = s.listOnce(ctx, l, "", own, func(_ valkey.Client, names []string) (bool, error) {
		foreign += int64(len(names))
		return true, nil
	})
	return foreign, err
}

// size counts all keys, foreign ones too.
func (s *valkeySite) size(ctx context.Context, nodes []valkeyNode) (all int64, err error) {
	for _, node := range nodes {
		results, err := s.ask(ctx, node.client, node.client.B().Dbsize().Build())
		if err != nil {
			return 0, err
		}
		n, err := results[0].AsInt64()
		if err != nil {
			return 0, s.explain(ctx, err)
		}
		all += n
	}
	return all, nil
}

// note counts servers that have started, or been promoted, since the last call: they may
// lack records, or have old ones. They may lack foreign keys, too, so a census is due.
func (c *valkeyCensus) note(nodes []valkeyNode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	runs := make(map[string]bool)
	for _, node := range nodes {
		runs[node.run] = true
		if c.runs != nil && !c.runs[node.run] {
			c.restarts.Add(1)
			c.next = time.Time{}
		}
	}
	c.runs = runs
}

// Restarts implements Expirer.
func (v *Store) Restarts() int64 { return v.Current().census.restarts.Load() }
