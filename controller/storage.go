package controller

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/internal/room"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// storage is what the shards of a controller are opened with: its backends and its data directory.
type storage struct {
	env     *env
	tracing *tracing

	layout     *layout
	backends   map[string]*kvadapter.Shards // by name; "" is that of the setting backend
	repairRate consistency.Limiter
	rounds     consistency.Rounds
	room       *room.Watch // monitors free disk space; nil if no disk is written to
}

// openBackends opens the backends of all keyspaces.
func (st *storage) openBackends(certs *certificates) error {
	st.backends = make(map[string]*kvadapter.Shards)
	for name, spec := range st.env.cfg.backends() {
		b, err := kvadapter.OpenShards(spec, kvadapter.Log(st.env.log), kvadapter.TLSFiles(certs.files))
		if err != nil {
			return err
		}
		st.backends[name] = b
		st.watchFleet(b.Fleet())
	}
	st.repairRate.SetRate(st.env.cfg.RepairRate)
	return nil
}

// close closes the backends, after their shards.
func (st *storage) close() error {
	var errs []error
	for _, b := range st.backends {
		errs = append(errs, b.Close())
	}
	st.room.Close()
	return errors.Join(errs...)
}

// engineOptions returns the options for the engine of sh; opening the engine sets sh.replica. dir is
// its data directory, "" for none. The caller sets OpenCluster.
func (st *storage) engineOptions(sh *shard, dir string) consistency.Options {
	c := st.env.inUse()
	o := consistency.Options{
		OpenReplica: func(o replica.Options) (*replica.Replica, error) {
			o.Backend, o.MemoryLimit, o.HotCache, o.Shares = sh.backend, c.MemoryLimit, c.HotCache, sh.shares
			o.Eviction, o.Budget = c.Eviction, st.env.budget
			sh.replica = replica.Open(o)
			return sh.replica, nil
		},
		Alone: c.Alone(), Node: c.Name, Expect: c.Expect,
		DataDir: dir, Sync: c.Sync, Budget: st.env.budget, Shares: sh.shares,
		MaxItem: c.MaxItemSize, WriteAcks: c.WriteAcks, MaxSkew: c.MaxSkew, TombstoneMaxAge: c.TombstoneMaxAge,
		RepairRate: &st.repairRate,
		Rounds:     &st.rounds,
		Trace: func(span attune.SpanContext, ops []attune.Op) *attune.Trace {
			return st.tracing.traceFor(sh.number, span, ops)
		},
		Log: st.env.log,
	}
	if disk := kvadapter.BoundOf(sh.backend); disk != nil {
		o.LogSegment = disk.LogSegment()
	}
	if st.room != nil {
		o.Full = st.room.Err
	}
	return o
}

// monitorDisk watches the disks that this controller writes to.
func (st *storage) monitorDisk() error {
	dir := st.env.cfg.dataDir()
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("data-dir: %w: this process must be allowed to read and write the directory and all files in it", err)
	} else if err != nil {
		return fmt.Errorf("data-dir: %w", err)
	}
	dirs := []room.Reserved{{Dir: dir, Reserve: room.Reserve}}
	for _, spec := range st.env.cfg.backends() {
		if bytes, reserve := kvadapter.PebbleDir(spec); bytes == "" {
			continue
		} else if filepath.Clean(bytes) == filepath.Clean(dir) {
			dirs[0].Reserve = max(dirs[0].Reserve, reserve)
		} else {
			dirs = append(dirs, room.Reserved{Dir: bytes, Reserve: reserve})
		}
	}
	st.room = room.New(func(err error) {
		if err != nil {
			st.env.log.Error("writes are rejected until there is free disk space", zap.Error(err))
		} else {
			st.env.log.Info("the disk has free space again; writes are accepted")
		}
	}, dirs...)
	return nil
}

// watchFleet logs when a server of a backend fails or recovers, once each.
func (st *storage) watchFleet(fleet kvadapter.Fleet) {
	if fleet == nil {
		return
	}
	fleet.Watch(func(addr string, why error) {
		if why != nil {
			st.env.log.Warn("a server of the backend is down; its keys fail at once until it answers", zap.String("server", addr), zap.Error(why))
		} else {
			st.env.log.Info("a server of the backend is up again", zap.String("server", addr))
		}
	})
}

// checkForeignKeys warns if the servers of a backend hold items while this controller starts
// empty: it does not serve them, which users who migrate from memcached may not expect.
func (st *storage) checkForeignKeys(sh *shard) {
	if _, ok := sh.backend.(kvadapter.Fleet); !ok || sh.replica.Len() > 0 {
		return
	}
	st.env.watching.Go(func() {
		if items, err := sh.replica.BackendItems(st.env.ctx); err == nil && items > int64(sh.replica.Len()) {
			st.env.log.Warn("the servers of the backend already hold items, of other programs or of an earlier cluster: attune does not serve them; to take them over, start the cluster on other servers with --warm-from and these; see docs/from-memcached.md",
				zap.Int64("items", items))
		}
	})
}

// becomeSharded records that this controller has several shards, and removes the files of the one that
// it may have had, which is closed.
func (st *storage) becomeSharded(shards int) error {
	l := st.layout
	err := l.update(func(saved *savedLayout) { saved.Shards, saved.Attempt, saved.Held = shards, nil, false })
	if err != nil || l.dir == "" {
		return err
	}
	if disk.Used(l.dir) {
		if err := st.backends[""].Remove(0); err != nil {
			return err
		}
	}
	return disk.Supersede(l.dir)
}

// removeShard removes the files of a shard that is closed, or with 0 those of the directory.
func (st *storage) removeShard(number int) error {
	for _, b := range st.backends {
		if number == 0 {
			break
		}
		if err := b.Remove(number); err != nil {
			return err
		}
	}
	return os.RemoveAll(st.layout.shardDir(number))
}

// removeUnfinished removes the files of an attempt to reshard that cannot have been committed.
func (st *storage) removeUnfinished() error {
	a, held := st.layout.attempt()
	if a == nil || held {
		return nil
	}
	for number := range a.Shards + 1 {
		if err := st.removeShard(number); err != nil {
			return err
		}
	}
	return st.layout.update(func(saved *savedLayout) { *saved = savedLayout{} })
}
