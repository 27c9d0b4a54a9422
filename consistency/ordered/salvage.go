package ordered

import (
	"context"
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/ordered/raftlog"
	"github.com/attunekv/attune/replica"
)

// A member with a damaged or incomplete directory gets a state transfer from its peers. One without
// peers bootstraps a new cluster from the readable part of the directory.

// salvageable returns that part, or nil. The new cluster keeps the old generation and seed, so that the
// backend's records still match the index.
func (e *Engine) salvageable() *raftlog.Salvage {
	rest, err := e.store.Salvage()
	if err == nil && rest == nil {
		return nil
	}
	alone := false
	if err == nil {
		alone, err = rest.Alone()
	}
	if err != nil || !alone || len(e.cluster.Members()) > 1 {
		e.log.Warn("the new cluster starts empty; see attune snapshot salvage for the files that were set aside", zap.Error(err))
		return nil
	}
	e.ident.Gen, e.ident.Seed = rest.Manifest.ID.Gen, rest.Manifest.ID.Seed
	return rest
}

// takeOver loads the data of rest.
func (e *Engine) takeOver(rest *raftlog.Salvage) error {
	c := e.core
	err := readSalvage(e.ctx, rest, e.replica, &c.st, func(rec *codec.Record, size int) { c.applyRecord(rec, size) })
	if !e.replica.Forgets() {
		err = errors.Join(err, e.replica.RemoveLost(e.ctx))
	}
	// Exceed all issued versions, including those of unreadable entries.
	c.st.version = max(c.st.version, attune.Version(max(e.wall()-epoch, 0))<<versionShift)
	e.log.Error("recovered the readable part of a damaged or incomplete data directory",
		zap.Int("items", e.replica.Len()), zap.Strings("missing", rest.Missing), zap.String("kept in", rest.Dir), zap.Error(err))
	return err
}

// readSalvage reads the state of rest into r, and passes the later log records to apply.
func readSalvage(ctx context.Context, rest *raftlog.Salvage, r *replica.Replica, st *state, apply func(*codec.Record, int)) error {
	last := uint64(0)
	err := rest.State(func(meta *pb.SnapshotMetadata, in *disk.StateReader) error {
		header, err := disk.ReadHead(in, 1<<20)
		if err == nil {
			_, err = st.decode(header)
		}
		if err == nil {
			err = r.InstallSalvaged(ctx, in)
		}
		if err == nil {
			last = meta.GetIndex()
		}
		return err
	})
	if err != nil {
		return err
	}
	var rec codec.Record
	for _, e := range rest.Entries {
		if e.GetIndex() <= last || e.GetType() != pb.EntryNormal || len(e.GetData()) == 0 {
			continue
		}
		in, err := codec.Open(e.GetData())
		if err != nil {
			return err
		}
		st.time = max(st.time, in.Header.Time)
		r.SetTime(st.time)
		for in.Next(&rec) {
			ch := &rec.Change
			if ch.Key.Text != nil {
				ch.Key.Hash = r.Hash(ch.Key.Text)
			}
			if !ch.Item.Deleted || ch.Item.Version != ch.Prior { // its prior version may be missing
				ch.Prior = attune.AnyVersion
			}
			apply(&rec, len(e.GetData()))
		}
		if err := in.Err(); err != nil {
			return err
		}
	}
	return nil
}

// Salvage reads rest into r, which keeps bytes in this process, and returns the log clock.
func Salvage(r *disk.Salvage, into func(replica.Options) *replica.Replica) (*replica.Replica, int64, error) {
	rest, err := raftlog.ReadSalvage(r)
	if err != nil {
		return nil, 0, err
	}
	rep := into(replica.Options{Gen: r.Manifest.ID.Gen, Seed: r.Manifest.ID.Seed})
	st := new(state)
	err = readSalvage(context.Background(), rest, rep, st, func(rec *codec.Record, _ int) {
		switch rec.Kind {
		case codec.KindChange:
			_, _ = rep.Apply(&rec.Change)
		case codec.KindFlush:
			rep.Flush(rec.Version)
		}
	})
	return rep, st.time, err
}
