package sharding

import (
	"os"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/controller/shard"
)

// shardStorage is the storage of a controller, with the record of which shards it has.
type shardStorage struct {
	*shard.Storage
	layout *Layout
}

// becomeSharded records that this controller has several shards. It removes the files of the former single shard, if
// there was one; that shard must be closed.
func (st *shardStorage) becomeSharded(shards int) error {
	l := st.layout
	err := l.update(func(saved *savedLayout) { saved.Shards, saved.Attempt, saved.Held = shards, nil, false })
	if err != nil || l.dir == "" {
		return err
	}
	if disk.Used(l.dir) {
		if err := st.Backends[""].Remove(0); err != nil {
			return err
		}
	}
	return disk.Supersede(l.dir)
}

// removeShard removes the files of a closed shard. Number 0 is the metadata group.
func (st *shardStorage) removeShard(number int) error {
	for _, b := range st.Backends {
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
func (st *shardStorage) removeUnfinished() error {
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
