package ordered

import (
	"context"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/ordered/machine"
	"github.com/attunekv/attune/consistency/ordered/raftlog"
	"github.com/attunekv/attune/replica"
)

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
