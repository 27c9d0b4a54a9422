package raftlog

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

func entries(from, to, term uint64) []*pb.Entry {
	var ents []*pb.Entry
	for i := from; i <= to; i++ {
		ents = append(ents, entry(i, term, strings.Repeat("v", 20)))
	}
	return ents
}

// put saves entries, all before them committed.
func put(l *Log, term, from, to uint64) error {
	ents := entries(from, to, term)
	return l.Save(hard{term, 1, from - 1}.state(), ents)
}

// Release 2b70598 knows no seal and, with Always, leaves the charter as it is: the log
// then ends behind the seal.
func TestLogThatWentOnBehindItsSeal(t *testing.T) {
	dir := disktest.NewDir(t)
	small(t, dir, disk.OS)
	if err := openAt(t, dir, disk.OS).Close(); err != nil {
		t.Fatal(err)
	}
	identity := filepath.Join(dir, "identity")
	sealed, err := os.ReadFile(identity)
	if err != nil {
		t.Fatal(err)
	}
	l := openAt(t, dir, disk.Always)
	for range 5 {
		if err := logs.Add(l); err != nil {
			t.Fatal(err)
		}
	}
	want := view(t, l)
	kill(t, l)
	if err := os.WriteFile(identity, sealed, 0o600); err != nil {
		t.Fatal(err)
	}
	l = openBoot(t, dir, disk.Always, "boot2")
	if got := view(t, l); got != want {
		t.Errorf("%s\nwant\n%s", got, want)
	}
	kill(t, l)
}

// Raft itself on it: a member of one that is killed again and again.
func TestRaftGoesOnAfterRestarts(t *testing.T) {
	dir := disktest.NewDir(t)
	var applied []string
	for life := range 4 {
		l := openAt(t, dir, disk.OS)
		var node *raft.RawNode
		from := uint64(0)
		if life == 0 {
			if err := errors.Join(l.Start(me), l.Install(1, 1, &pb.ConfState{Voters: []uint64{me.ID}}), saveFounded(l)); err != nil {
				t.Fatal(err)
			}
		}
		err := l.LoadState(func(meta *pb.SnapshotMetadata, r *disk.StateReader) error {
			from = meta.GetIndex()
			b, err := io.ReadAll(r)
			applied = strings.Fields(string(b))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		node, err = raft.NewRawNode(&raft.Config{
			ID: me.ID, ElectionTick: 10, HeartbeatTick: 1, Storage: l, Applied: from,
			MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 16, Logger: &raft.DefaultLogger{Logger: zap.NewStdLog(zap.NewNop())},
		})
		if err != nil {
			t.Fatal(err)
		}
		index, term := from, uint64(1)
		turn := func() {
			for node.HasReady() {
				rd := node.Ready()
				if err := l.Save(rd.HardState, rd.Entries); err != nil {
					t.Fatal(err)
				}
				for _, e := range rd.CommittedEntries {
					index, term = e.GetIndex(), e.GetTerm()
					if len(e.Data) > 0 {
						applied = append(applied, string(e.Data))
					}
				}
				node.Advance(rd)
			}
		}
		if err := node.Campaign(); err != nil {
			t.Fatal(err)
		}
		turn()
		for i := range 20 {
			if err := node.Propose([]byte{byte('a' + life), byte('a' + i)}); err != nil {
				t.Fatal(err)
			}
			turn()
			if i == 10 && life > 0 {
				meta := &pb.SnapshotMetadata{Index: new(index), Term: new(term), ConfState: &pb.ConfState{Voters: []uint64{me.ID}}}
				err := l.SaveState(meta, func(w io.Writer) error {
					_, err := io.WriteString(w, strings.Join(applied, " "))
					return err
				})
				if err != nil {
					t.Fatal(err)
				}
				l.Compact(index)
			}
		}
		if len(applied) != 20*(life+1) {
			t.Fatalf("life %d: applied %d: %v", life, len(applied), applied)
		}
		kill(t, l)
	}
}

func saveFounded(l *Log) error {
	meta := &pb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &pb.ConfState{Voters: []uint64{me.ID}}}
	return l.SaveState(meta, func(io.Writer) error { return nil })
}
