package sharding

import (
	"cmp"
	"fmt"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
)

// terms are the parts of a map with which the settings of a controller are compared. The layout has a copy, so that
// settings can be checked without opening the log of the metadata group.
type terms struct {
	Keyspaces keyspace.Table `json:"keyspaces"`
	Replicas  int            `json:"replicas"`
	NoTags    bool           `json:"no_tags,omitempty"`
}

func termsOf(m *placement.Map) *terms { return &terms{m.Spaces.Table(), m.Replicas, m.NoTags} }

// check returns why a controller with the settings c cannot be a member, or nil.
func (t *terms) check(c *config.Config) error {
	tags := placement.Map{NoTags: t.NoTags}
	return cmp.Or(tags.AdmitsTags(c.NoHashTags), c.CheckKeyspaces(t.Keyspaces, t.Replicas))
}

// checkNewcomer refuses a new member that asks for a stronger level, unless the cluster has had that. Otherwise one founder
// with a wrong file could weaken the level of all.
func checkNewcomer(m *placement.Map, c *config.Config) error {
	wanted, served := config.LevelOf(&placement.Space{Keyspace: *c.Table().Find("")}), config.LevelOf(m.Spaces.Of(nil))
	asks := !c.LevelIsDefault || c.Keyspaces.Find("") != nil
	if !asks || wanted >= served || m.HadLevel(wanted.String()) {
		return nil
	}
	return fmt.Errorf("the level of the cluster is %v: set consistency to that; attune keyspace set '' level=%v then changes it, and keeps the items", served, wanted)
}

// saveTerms copies the terms of the map in use to the layout, if they have changed since the map was, which may be nil.
func (mgr *Manager) saveTerms(was *placement.Map) {
	if now := mgr.table().Map; was != nil && was.Version == now.Version && was.Replicas == now.Replicas {
		return
	}
	mgr.loops.Go(func() { // the disk may be slow
		err := mgr.storage.layout.update(func(saved *savedLayout) {
			m := mgr.table().Map
			saved.Terms = termsOf(m)
			if !m.HasFirstFormat() {
				saved.format = secondFormat
			}
		})
		if err != nil {
			mgr.env.Log.Warn("attune serve --check will not know the current keyspaces", zap.Error(err))
		}
	})
}

// Check returns why a controller with the settings c would not start with this data directory, or nil. It also returns
// the keyspaces that the controller would serve, as far as the directory tells.
func (l *Layout) Check(c *config.Config) (keyspace.Table, error) {
	dir, level := l.dir, c.Level
	if c.Sharded() {
		dir, level = l.shardDir(0), consistency.Linearizable
	}
	if err := disk.CheckOwner(dir, formatOf(level), c.Name); err != nil {
		return nil, err
	}
	if t := l.saved.Terms; c.FoundShards && t != nil && t.Keyspaces.Find("") != nil {
		return t.Keyspaces, t.check(c)
	}
	return c.Table(), nil
}
