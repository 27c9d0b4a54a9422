package transfer

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"go.uber.org/goleak"
	"go.uber.org/zap"
	"pgregory.net/rapid"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/indexaudit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is a Transfer with an index and a store of its own.
type rig struct{ Transfer }

func open(backend kvadapter.Backend) *rig {
	r, x, account, bounds := new(rig), new(index.Index), new(room.Account), budget.OrDefault(nil)
	x.Init(index.Options{Gen: 1})
	account.Init(x, nil, func() bool { return true }, func() {})
	store := values.Open(values.Options{
		Backend: backend, Index: x, Room: account, Budget: bounds, Log: zap.NewNop(), Saving: r.Saving, BeforeWrites: r.BeforeWrites,
	})
	r.Init(Options{Index: x, Room: account, Values: store, Budget: bounds, Replaced: func() {}})
	return r
}

func keyOf(r *rig, text string) attune.Key {
	return attune.Key{Text: []byte(text), Hash: r.index.Hash([]byte(text))}
}

// put is a blind change with new bytes, stamped.
func put(key attune.Key, v attune.Version, value string) *attune.Change {
	c := &attune.Change{Key: key, Item: attune.Item{Value: []byte(value), Size: len(value)}, Prior: attune.AnyVersion}
	c.Stamp(v)
	return c
}

// mustApply writes the entry of a change, and stores its value if that is new.
func mustApply(t testing.TB, r *rig, c *attune.Change) {
	t.Helper()
	s := r.index.Segment(c.Key.Hash)
	s.Lock()
	var edit index.Edit
	e, i := s.Find(c.Key.Hash)
	if e == nil {
		e, edit = r.index.Add(s, c.Key.Hash)
	} else {
		edit = r.index.Change(s, e, i)
	}
	r.index.Set(s, e, &c.Item, len(c.Key.Text))
	r.index.Commit(s, e, edit)
	var err error
	if c.Item.Stored == c.Item.Version {
		err = r.values.Put(s, e, c.Key, c.Item.Value)
	}
	s.Unlock()
	if err := errors.Join(err, r.queue.Wait(t.Context(), c.Key.Hash, c.Item.Stored)); err != nil {
		t.Fatal(err)
	}
}

var errMissing = errors.New("the value is missing")

// get returns an item, with its value if that is in this process.
func (r *rig) get(key attune.Key) (it attune.Item, err error) {
	s := r.index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	e := r.index.Lookup(s, key.Hash)
	if e == nil {
		return it, nil
	}
	it = s.Item(e)
	text, value := r.values.Copy(e, new([]byte))
	if text == nil {
		return it, errMissing
	}
	it.Value = value
	return it, nil
}

func snapshot(t rapid.TB, r *rig) []byte {
	t.Helper()
	c, err := r.IndexSnapshot()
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

func export(t testing.TB, r *rig) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := r.Export(context.Background(), &b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func embedded(t testing.TB) kvadapter.Backend {
	t.Helper()
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func mustInstall(t testing.TB, r *rig, stream []byte) {
	t.Helper()
	if err := r.Install(bytes.NewReader(stream)); err != nil {
		t.Fatal(err)
	}
	if entries := indexaudit.Run(t, r.index); r.index.Memory() != entries.Memory {
		t.Errorf("the index counts %d bytes, and its segments take %d", r.index.Memory(), entries.Memory)
	}
}
