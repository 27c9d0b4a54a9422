package gossip

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/replica"
)

// A member with an incomplete directory copies all data from its peers. Without peers it
// bootstraps a new cluster from the readable part of the directory.

// salvageable returns that part, or nil. The new cluster keeps the old generation and seed, so
// that the backend's records still match the index.
func (e *Engine) salvageable() *disk.Salvage {
	if e.journal == nil {
		return nil
	}
	rest, err := e.journal.Salvage()
	if err == nil && rest == nil {
		return nil
	}
	if err != nil || len(e.cluster.Members()) > 1 {
		e.log.Warn("the new cluster starts empty; see attune snapshot salvage for the files that were set aside", zap.Error(err))
		return nil
	}
	e.ident.Gen, e.ident.Seed = rest.Manifest.ID.Gen, rest.Manifest.ID.Seed
	return rest
}

// takeOver loads rest, and saves it as a state.
func (k *core) takeOver(ctx context.Context, rest *disk.Salvage) error {
	k.mu.Lock()
	err := readSalvage(ctx, rest, k.replica, func(rec *codec.Record) { k.apply(rec, k.clock.mono()) })
	if !k.replica.Forgets() {
		err = errors.Join(err, k.replica.RemoveLost(ctx))
	}
	k.indexLoaded()
	k.clock.observe(k.newest)
	k.mu.Unlock()
	if err == nil {
		err = k.saveNow(ctx)
	}
	k.log.Error("recovered the readable part of a damaged or incomplete data directory",
		zap.Int("items", k.replica.Len()), zap.Strings("missing", rest.Missing), zap.String("kept in", rest.Dir), zap.Error(err))
	return err
}

// readSalvage reads the state of rest into r, and passes later records to apply.
func readSalvage(ctx context.Context, rest *disk.Salvage, r *replica.Replica, apply func(*codec.Record)) error {
	err := rest.State(func(_ uint64, in *disk.StateReader) error {
		horizon, _, err := readStateHead(in)
		if err != nil {
			return err
		}
		r.SetCollected(horizon)
		return r.InstallSalvaged(ctx, in)
	})
	if err != nil {
		return err
	}
	return journal.EachSalvaged(rest, func(record []byte) error {
		var j journalRecord
		if err := j.decode(record); err != nil {
			return err
		}
		switch j.kind {
		case recordUpdate, recordHeld, recordFloor:
			apply(&j.rec)
		case recordGC:
			r.SetCollected(j.horizon)
		}
		return nil
	})
}

// Salvage reads rest into r, which keeps bytes in this process.
func Salvage(rest *disk.Salvage, into func(replica.Options) *replica.Replica) (*replica.Replica, error) {
	r := into(replica.Options{Gen: rest.Manifest.ID.Gen, Seed: rest.Manifest.ID.Seed, Tombstones: true, Start: time.Now()})
	return r, readSalvage(context.Background(), rest, r, func(rec *codec.Record) {
		if rec.Kind == codec.KindFlush {
			r.Flush(rec.Version)
			return
		}
		if c := &rec.Change; c.Key.Hash == (attune.KeyHash{}) {
			c.Key.Hash = r.Hash(c.Key.Text)
		}
		_, _, _, _ = r.Merge(&rec.Change, false, 0)
	})
}
