package group

import (
	"bytes"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

func marshal(t testing.TB, m *pb.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Messages are decoded as by the library, also into memory that was used before, and so they are encoded.
func FuzzMessage(f *testing.F) {
	n := func(v uint64) *uint64 { return &v }
	full := marshal(f, &pb.Message{
		Type: pb.MsgApp.Enum(), To: n(1 << 63), From: n(2), Term: n(3), LogTerm: n(4), Index: n(5), Commit: n(6), Context: []byte{},
		Entries: []*pb.Entry{{Type: pb.EntryConfChange.Enum(), Term: n(7), Index: n(8), Data: make([]byte, 200)}, {}, {Data: []byte{}}},
	})
	f.Add(full)
	f.Add(full[:40])
	f.Add(marshal(f, &pb.Message{Index: n(1), Reject: new(true), RejectHint: n(9), Entries: []*pb.Entry{{}}}))
	f.Add(marshal(f, &pb.Message{Type: pb.MsgSnap.Enum(), Snapshot: &pb.Snapshot{Data: []byte("x")}}))
	most, id := n(1<<64-1), make([]byte, roundIDLen)
	f.Add(marshal(f, &pb.Message{
		Type: pb.MessageType(-1).Enum(), To: most, From: most, Term: most, LogTerm: most, Index: most, Commit: most, Context: id, Entries: []*pb.Entry{{Data: id}},
	}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var got message
		var spare entry
		var want pb.Message
		if err := got.decode(full, len(full), &spare); err != nil {
			t.Fatal(err)
		}
		err, wantErr := got.decode(b, len(b), &spare), proto.Unmarshal(b, &want)
		if (err == nil) != (wantErr == nil) || (err == nil && !proto.Equal(&got.Message, &want)) {
			t.Errorf("%v, %v; want %v, %v", &got.Message, err, &want, wantErr)
		}
		if err != nil {
			return
		}
		// This release neither sends nor passes on fields that it does not know.
		_ = proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, &want)
		if got, want := appendMessage(nil, &want), protowire.AppendBytes(nil, marshal(t, &want)); !bytes.Equal(got, want) {
			t.Errorf("encoded as %x, want %x", got, want)
		}
	})
}

func TestAnEntryDoesNotPinALongerFrame(t *testing.T) {
	for others, want := range map[int]byte{0: 0, maxPinned: 1} {
		b := marshal(t, &pb.Message{Entries: []*pb.Entry{{Data: []byte{1}}}})
		var m message
		if err := m.decode(b, len(b)+others, new(entry)); err != nil {
			t.Fatal(err)
		}
		clear(b)
		if m.Entries[0].Data[0] != want {
			t.Errorf("with %d other bytes the entry is %v after the frame was cleared", others, m.Entries[0].Data)
		}
	}
}
