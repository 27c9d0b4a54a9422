package values_test

import (
	"bytes"
	"context"
	"testing"
	"unsafe"

	"go.uber.org/goleak"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/indexaudit"
)

// The tests of this external package drive a store through a replica, as its changes come from there.

// timeShift is the position of the time in a version.
const timeShift = 22

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func keyOf(r *replica.Replica, text string) attune.Key {
	return attune.Key{Text: []byte(text), Hash: r.Hash([]byte(text))}
}

// put is a blind change with new bytes, stamped.
func put(key attune.Key, v attune.Version, value string) *attune.Change {
	c := &attune.Change{Key: key, Item: attune.Item{Value: []byte(value), Size: len(value)}, Prior: attune.AnyVersion}
	c.Stamp(v)
	return c
}

func mustApply(t testing.TB, r *replica.Replica, c *attune.Change) {
	t.Helper()
	applied, err := r.Apply(c)
	if !applied || err != nil {
		t.Fatalf("Apply = %v, %v", applied, err)
	}
	if err := r.AwaitStored(context.Background(), c); err != nil {
		t.Fatal(err)
	}
}

func mustGet(t testing.TB, r *replica.Replica, key attune.Key, want string) attune.Item {
	t.Helper()
	it, err := r.Get(context.Background(), key, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	if it.Version == 0 {
		t.Fatalf("%s is absent, want %q", key.Text, want)
	}
	if string(it.Value) != want || it.Size != len(want) {
		t.Fatalf("%s = %.40q (size %d), want %.40q", key.Text, it.Value, it.Size, want)
	}
	return it
}

func snapshot(t testing.TB, r *replica.Replica) []byte {
	t.Helper()
	c, err := r.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var b bytes.Buffer
	if n, err := c.WriteTo(&b); err != nil || n != int64(b.Len()) {
		t.Fatalf("WriteTo = %d, %v; wrote %d", n, err, b.Len())
	}
	return b.Bytes()
}

func mustInstall(t testing.TB, r *replica.Replica, stream []byte) {
	t.Helper()
	rd := bytes.NewReader(append(stream[:len(stream):len(stream)], "what follows"...))
	if err := r.Transfer.Install(rd); err != nil {
		t.Fatal(err)
	}
	if rd.Len() != len("what follows") {
		t.Fatalf("%d bytes were left, want those that follow", rd.Len())
	}
	if entries, segments := indexaudit.Run(t, &r.Index), r.Index.Memory()-int64(unsafe.Sizeof(*r)); segments != entries.Memory {
		t.Errorf("the index counts %d bytes, and its segments take %d", segments, entries.Memory)
	}
}
