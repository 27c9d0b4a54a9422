package fleet

import (
	"bytes"
	"cmp"
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

const (
	// inheritedSample is how many records are examined before any is deleted.
	inheritedSample = 4096
	// A batch of deletions has inheritedBatch records, or fewer if they cost inheritedBytes: memcached sends their values.
	inheritedBatch = 256
	inheritedBytes = 1 << 20
)

// inheritedRecord is a record that waits for its deletion.
type inheritedRecord struct {
	key  attune.Key
	cost int64
}

// DeleteInherited implements Inheritor.
func (l *Lists[L]) DeleteInherited(ctx context.Context, start base.Stamp, freed func(cost int64)) (failed error) {
	var found []inheritedRecord
	cost, examined, inherited := l.Cost(), 0, 0
	err := l.scan(ctx, Listing{Each: func(key attune.Key, stamp base.Stamp, size int) bool {
		examined++
		switch {
		case sameCluster(stamp.Gen, start.Gen):
		case stamp.Version > start.Version:
			found = nil
			return false
		default:
			inherited++
			found = append(found, inheritedRecord{attune.Key{Text: bytes.Clone(key.Text), Hash: key.Hash}, cost(len(key.Text), size)})
		}
		if examined < inheritedSample {
			return true
		}
		if len(found) >= inheritedBatch {
			failed = l.deleteAll(ctx, found, start.Gen, freed)
			found = nil
		}
		return failed == nil && inherited > 0
	}})
	return cmp.Or(failed, l.deleteAll(ctx, found, start.Gen, freed), err)
}

// sameCluster reports whether two generations are of one cluster. They are random, and a resharding adds 1.
func sameCluster(a, b uint32) bool { return a == b || a+1 == b || a == b+1 }

// deleteAll deletes records, unless the generation own has replaced them since they were listed.
func (l *Lists[L]) deleteAll(ctx context.Context, all []inheritedRecord, own uint32, freed func(cost int64)) error {
	for len(all) > 0 {
		var writes []base.Write
		var cost int64
		for ; len(all) > 0 && len(writes) < inheritedBatch && cost < inheritedBytes; all = all[1:] {
			writes = append(writes, base.Write{Kind: base.Vacate, Key: all[0].key, Record: base.Record{Stamp: base.Stamp{Gen: own}}, UpTo: 1})
			cost += all[0].cost
		}
		errs := make([]error, len(writes))
		l.WriteMulti(ctx, writes, errs)
		if err := cmp.Or(errs...); err != nil {
			return err
		}
		freed(cost)
	}
	return nil
}
