package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// addSeed implements [Cluster.AddSeed].
func (d *discovery) addSeed(ctx context.Context, addr string) (answered []string, err error) {
	found, err := d.lookup(ctx, addr)
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, d.isSelf)
	if len(found) == 0 {
		return nil, fmt.Errorf("%s is the gossip address of this controller: give that of another one", addr)
	}
	type result struct {
		addr string
		err  error
	}
	results := make(chan result, len(found))
	s := &d.seeds
	s.mu.Lock()
	conflicts := s.conflicts
	s.mu.Unlock()
	for _, a := range found {
		if !d.life.start(func() { results <- result{a, d.addSeedAt(ctx, a)} }) {
			return nil, ErrClosed
		}
	}
	var errs []error
	for range found {
		select {
		case r := <-results:
			if r.err != nil {
				errs = append(errs, r.err)
			} else {
				answered = append(answered, r.addr)
			}
		case <-ctx.Done():
			return answered, context.Cause(ctx)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.conflicts != conflicts:
		return answered, errors.New(s.conflict)
	case len(answered) == 0:
		return nil, errors.Join(errs...)
	}
	slices.Sort(answered)
	return answered, nil
}

// addSeedAt is addSeed for one address, ip:port.
func (d *discovery) addSeedAt(ctx context.Context, addr string) error {
	d.seeds.added.Store(&addr)
	err := d.exchange(addr, forOperator)
	if lacksGoal(err) { // it gets one from the knock, and reopens its ports if it finds shards
		for end := time.Now().Add(2 * tcpTimeout); err != nil && time.Now().Before(end) && d.life.ctx.Err() == nil; {
			sleep.For(d.life.ctx, searchFailed)
			err = d.exchange(addr, forOperator)
		}
	}
	if err != nil {
		return d.explain(ctx, addr, err)
	}
	return nil
}

// AddSeed exchanges members now with the controller at addr, as happens automatically with those
// in Join. addr is host:port, or a host, with the gossip port of this controller. If a name has
// several addresses, all are tried. It returns those that responded. The error explains why
// none did, or why a controller there cannot become a member, and what to correct.
func (c *Cluster) AddSeed(ctx context.Context, addr string) (answered []string, err error) {
	return c.discovery.addSeed(ctx, addr)
}

// AddedSeed returns the last address that AddSeed has led to, whether it was called here or there, or "".
func (c *Cluster) AddedSeed() string {
	return *cmp.Or(c.discovery.seeds.added.Load(), new(string))
}
