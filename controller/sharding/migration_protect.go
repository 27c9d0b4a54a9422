package sharding

import (
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica/policy"
)

// Items that go to a keyspace with eviction = none are protected from the beginning of their migration. Any replica of the
// source may decide evictions, so all of them protect the items before the first one gives up room: see roomStep.

// gainsProtection reports whether items go from a keyspace that evicts to one that does not.
func gainsProtection(conf *config.Config, from, to *placement.Space) bool {
	return conf.EvictionOf(&from.Keyspace) != policy.None && conf.EvictionOf(&to.Keyspace) == policy.None
}

// roomStep returns the step in which the migration of m makes room for the copies.
func roomStep(m *placement.Map) int {
	if m.Migration.Protects || m.Pieces != nil { // a piece first deletes its predecessor from the source
		return migrateSyncEmpty
	}
	return migrateOpen
}

// protect keeps the local replicas of the source from evicting the items that gain protection.
func (m *migration) protect() error {
	if !m.shardMap.Migration.Protects {
		return nil
	}
	var listing errgroup.Group
	listing.SetLimit(maxOpening)
	for _, number := range m.from.Numbers() {
		if sh := m.manager.table().Here(number); sh != nil {
			m.protected = append(m.protected, sh.Replica)
			listing.Go(func() error { return sh.Replica.Protect(m.ctx, m.shardMap.Migrates) })
		}
	}
	if err := listing.Wait(); err != nil {
		return fmt.Errorf("the items cannot be protected from eviction, as their keys cannot be listed: %w", err)
	}
	return nil
}

// unprotect undoes protect when the migration has ended. After a failure it waits until the source has its room back, which
// takes new offers of the peers.
func (m *migration) unprotect() {
	if m.protected != nil && m.manager.table().Map.Last.Error != "" {
		sleep.For(m.manager.ctx, reportTimeout)
	}
	for _, r := range m.protected {
		r.Policy.Unprotect()
	}
	m.protected = nil
}
