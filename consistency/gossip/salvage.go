package gossip

import (
	"bytes"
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
	k.resketch()
	for i := range replica.Segments {
		k.replica.Each(i, func(_ attune.KeyHash, m replica.Mark) { k.newest = max(k.newest, m.Version()) })
	}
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
		head, err := disk.ReadHead(in, 64<<20)
		if err != nil {
			return err
		}
		h := reader{b: head}
		if h.u8() != stateFormat {
			return errState
		}
		collected := attune.Version(h.u64())
		err = r.InstallSalvaged(ctx, in)
		r.SetCollected(collected)
		return err
	})
	if err != nil {
		return err
	}
	return journal.EachSalvaged(rest, func(record []byte) error {
		if len(record) == 0 {
			return errState
		}
		in := reader{b: bytes.Clone(record[1:])} // it is kept
		switch record[0] {
		case recordUpdate:
			var u heldUpdate
			if !in.next(&update{}, &u) {
				return errState
			}
			apply(&u.rec)
		case recordGC:
			r.SetCollected(attune.Version(in.u64()))
		case recordFloor:
			apply(&codec.Record{Kind: codec.KindFlush, Version: attune.Version(in.u64())})
		case recordHeld:
			c, ok := in.held()
			if !ok {
				return errState
			}
			apply(&codec.Record{Version: c.Item.Version, Change: c})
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
