package raftlog

import (
	"errors"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

func FuzzBatch(f *testing.F) {
	f.Add(appendBatch(nil, hard{1, 2, 3}, nil))
	f.Add(appendBatch(nil, hard{1, 2, 3}, []*pb.Entry{entry(5, 1, "a"), entry(6, 300, "")}))
	f.Add(append(make([]byte, hardLen), 0xff, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0, 0, 0, 0))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, ents, err := decodeBatch(b)
		if err != nil {
			return
		}
		if cap(ents) > len(b) {
			t.Fatalf("room for %d entries out of %d bytes", cap(ents), len(b))
		}
		h2, ents2, err := decodeBatch(appendBatch(nil, h, ents))
		if err != nil || h2 != h || len(ents2) != len(ents) {
			t.Fatal("not read again as written:", err)
		}
		for i := range ents {
			if !proto.Equal(ents[i], ents2[i]) {
				t.Fatalf("%v was read again as %v", ents[i], ents2[i])
			}
		}
	})
}

// A segment with good checksums and any payloads, as from a version with a fault:
// Open judges it, without a panic.
func FuzzReplay(f *testing.F) {
	restart := position{hard{1, 1, 1}, 9, 1}.append(nil)
	f.Add(disk.TypeBatch, appendBatch(nil, hard{1, 2, 1}, entries(1, 3, 1)), disk.TypeBatch, appendBatch(nil, hard{1, 2, 2}, entries(2, 4, 2)))
	f.Add(typeRestart, restart, disk.TypeBatch, appendBatch(nil, hard{1, 2, 9}, entries(10, 12, 1)))
	f.Add(disk.TypeBatch, appendBatch(nil, hard{1, 2, 1}, entries(3, 3, 1)), byte(7), []byte("x"))
	f.Fuzz(func(t *testing.T, typ1 byte, payload1 []byte, typ2 byte, payload2 []byte) {
		dir := disktest.NewDir(t)
		l := openAt(t, dir, disk.OS)
		l.SegmentBytes = 1 << 20
		if err := errors.Join(l.Start(me), disktest.AppendRaw(l.Log, typ1, payload1), disktest.AppendRaw(l.Log, typ2, payload2)); err != nil {
			t.Fatal(err)
		}
		kill(t, l)
		l = openAt(t, dir, disk.OS)
		if _, known := l.Identity(); known && l.Mark() != l.memory.last {
			t.Errorf("it ends at %d and at %d", l.Mark(), l.memory.last)
		}
		if err := l.Forget(); err != nil {
			t.Error(err)
		}
	})
}
