package group

import (
	"bytes"
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/transport/wire"
)

// The parts of an append follow each other as Raft's own would. Neither side copies a large entry.
func TestLargeEntriesHaveFramesOfTheirOwn(t *testing.T) {
	m := &pb.Message{
		Type: pb.MsgApp.Enum(), From: new(uint64(1 << 63)), To: new(uint64(1<<63 + 1)), Term: new(uint64(9)),
		Index: new(uint64(40)), LogTerm: new(uint64(1)), Commit: new(uint64(42)),
	}
	for i, size := range []int{10, 20, largeEntry, 1 << 20, 0, largeEntry, largeEntry - 1} {
		data := append([]byte(nil), bytes.Repeat([]byte{byte(i)}, size)...)
		m.Entries = append(m.Entries, &pb.Entry{Index: new(uint64(41 + i)), Term: new(uint64(2 + i)), Data: data})
	}
	var o outbox
	o.add(m, cluster.Log)

	rest, previous := m.Entries, &pb.Entry{Index: m.Index, Term: m.LogTerm}
	for _, f := range o.frames {
		body := slices.Concat(f.body, f.entry)
		r := wire.Reader{Rest: body}
		encoded := r.Sized()
		var got pb.Message
		if err := proto.Unmarshal(encoded, &got); err != nil || len(r.Rest) > 0 {
			t.Fatalf("%v, and %d bytes follow", err, len(r.Rest))
		}
		want := &pb.Message{
			Type: m.Type, From: m.From, To: m.To, Term: m.Term, Commit: m.Commit,
			Index: previous.Index, LogTerm: previous.Term, Entries: rest[:len(got.Entries)],
		}
		if !proto.Equal(&got, want) {
			t.Fatalf("the part after entry %d differs", previous.GetIndex())
		}
		if isLarge(rest[0]) {
			var received message
			if err := received.decode(encoded, len(body), new(entry)); err != nil {
				t.Fatal(err)
			}
			if &f.entry[0] != &rest[0].Data[0] || &received.Entries[0].Data[0] != &body[len(f.body)] {
				t.Errorf("entry %d is copied", rest[0].GetIndex())
			}
		}
		previous, rest = rest[len(got.Entries)-1], rest[len(got.Entries):]
	}
	if len(rest) > 0 || len(o.frames) != 6 {
		t.Errorf("%d frames, and %d entries are missing", len(o.frames), len(rest))
	}
}
