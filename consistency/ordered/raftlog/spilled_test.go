package raftlog

import (
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/internal/resource/spill"
)

func TestSpilledEntriesAreReadLikeOthers(t *testing.T) {
	const n = 600
	for name, end := range map[string]func(*Log) error{
		"close": (*Log).Close, "forget": (*Log).Forget,
		"install": func(l *Log) error { return l.Install(2*n, n, new(pb.ConfState)) },
	} {
		file, random := &spill.File{Dir: t.TempDir()}, rand.New(rand.NewPCG(1, 1))
		file.SetLimit(1 << 30)
		l, err := Open(disk.Options{})
		if err != nil {
			t.Fatal(err)
		}
		var all []*pb.Entry
		for i := range uint64(n) {
			all = append(all, entry(i+1, 1+i/130, strings.Repeat("v", random.IntN(10_000))))
		}
		save(t, l, n, 0, n, all...)
		for l.Spill(file, n-10) {
		}
		if l.Resident() > l.Bytes()/20 || file.Used() < l.Bytes()/2 {
			t.Fatalf("%d of %d bytes are in memory, and %d in the file", l.Resident(), l.Bytes(), file.Used())
		}
		for _, base := range []uint64{0, 1, 130, 333} {
			l.Compact(base)
			for next := base + 1; next <= n; {
				ents, err := l.Entries(next, n+1, []uint64{0, 20_000, math.MaxUint64}[random.IntN(3)])
				if err != nil || len(ents) == 0 {
					t.Fatalf("entry %d: %v", next, err)
				}
				for _, e := range ents {
					if term, _ := l.Term(next); !proto.Equal(e, all[next-1]) || term != e.GetTerm() {
						t.Fatalf("entry %d has changed, or has term %d", next, term)
					}
					next++
				}
			}
		}
		if err := end(l); err != nil || file.Used() != 0 {
			t.Errorf("%s leaves %d bytes in the file: %v", name, file.Used(), err)
		}
	}
}
