package ordered

import (
	"context"
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/ordered/machine"
	"github.com/attunekv/attune/consistency/ordered/raftlog"
	"github.com/attunekv/attune/replica"
)

// A member with a damaged or incomplete directory gets a state transfer from its peers. One without
// peers bootstraps a new cluster from the readable part of the directory.

// salvageable returns the readable part of the directory if the new cluster may begin with it, or nil. The new
// cluster keeps the old generation and seed, so that the backend's records still match the index.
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

// loadSalvage loads the salvaged data in rest into the machine.
func (e *Engine) loadSalvage(rest *raftlog.Salvage) error {
	err := readSalvage(e.ctx, rest, e.machine)
	err = errors.Join(err, e.replica.Values.RemoveLost(e.ctx))
	// Exceed all issued versions, including those of unreadable entries.
	st := &e.machine.State
	st.Version = max(st.Version, machine.VersionAt(e.wall()))
	e.log.Error("recovered the readable part of a damaged or incomplete data directory",
		zap.Int("items", e.replica.Len()), zap.Strings("missing", rest.Missing), zap.String("kept in", rest.Dir), zap.Error(err))
	return err
}

// readSalvage reads the state of rest into m, and applies the later log entries.
func readSalvage(ctx context.Context, rest *raftlog.Salvage, m *machine.Machine) error {
	last := uint64(0)
	err := rest.State(func(meta *pb.SnapshotMetadata, in *disk.StateReader) error {
		err := restore(m, meta, in)
		if err == nil {
			err = m.Replica.Transfer.InstallSalvaged(ctx, in)
		}
		if err == nil {
			last = meta.GetIndex()
		}
		return err
	})
	for _, e := range rest.Entries {
		if err == nil && e.GetIndex() > last && e.GetType() == pb.EntryNormal && len(e.GetData()) > 0 {
			err = m.Salvage(e.GetData())
		}
	}
	return err
}

// Salvage reads r into the replica that into creates, which keeps its values in this process. It returns the replica
// and the log clock.
func Salvage(r *disk.Salvage, into func(replica.Options) *replica.Replica) (*replica.Replica, int64, error) {
	rest, err := raftlog.ReadSalvage(r)
	if err != nil {
		return nil, 0, err
	}
	m := machine.New(into(replica.Options{Gen: r.Manifest.ID.Gen, Seed: r.Manifest.ID.Seed}), zap.NewNop())
	err = readSalvage(context.Background(), rest, m)
	return m.Replica, m.State.Time, err
}
