package sharding

import (
	"os"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
)

// shardStorage is the storage of a controller, with the record of which shards it has.
type shardStorage struct {
	*shard.Storage
	layout *Layout
}

// becomeSharded records that this controller has a map of shards. It removes the files of the former single shard, unless
// that is adopted; it must be closed then.
func (st *shardStorage) becomeSharded(shards int) error {
	l := st.layout
	err := l.update(func(saved *savedLayout) { saved.Shards, saved.Attempt, saved.Held = shards, nil, false })
	if err != nil || l.isAdopted(shard.AdoptedNumber) {
		return err
	}
	return st.removeSingle(l.Unsharded())
}

// removeSingle removes the log of the former single shard, and the files of its backend if hasValues is set.
func (st *shardStorage) removeSingle(hasValues bool) error {
	if st.layout.dir == "" {
		return nil
	}
	if hasValues {
		if err := st.Backends[""].Remove(0); err != nil {
			return err
		}
	}
	return disk.Supersede(st.layout.dir)
}

// openBackend opens the part of b in which the replica of an assignment has its values, and returns the function that closes
// it. shares is about how many replicas use b.
func (st *shardStorage) openBackend(b *kvadapter.Shards, mark kvadapter.Mark, number int, s placement.Assignment, shares int) (kvadapter.Backend, func() error, error) {
	if st.layout.isAdopted(number) {
		if s.Adopted {
			return b.Whole()
		}
		if err := st.removeShard(number); err != nil { // a later replica has files of its own
			return nil, nil, err
		}
	}
	part, err := b.Part(mark, number, shares, func() float64 { return 1 / float64(shares) })
	if err != nil {
		return nil, nil, err
	}
	return part, part.Close, nil
}

// removeShard removes the files of a closed shard. Number 0 is the metadata group.
func (st *shardStorage) removeShard(number int) error {
	if st.layout.isAdopted(number) {
		if err := st.removeSingle(true); err != nil {
			return err
		}
		return st.layout.update(func(saved *savedLayout) { saved.Adopted = false })
	}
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
	for number := range a.Shards + 1 { // release 0.10.0 has opened all shards
		if err := st.removeShard(number); err != nil {
			return err
		}
	}
	return st.layout.update(func(saved *savedLayout) { *saved = savedLayout{Level: saved.Level} })
}
