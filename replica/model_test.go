package replica

import (
	"bytes"
	"context"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/fakestore"
)

// model is what a replica means: a map, and a floor.
type model struct {
	items map[string]attune.Item
	floor attune.Version
}

func (m *model) get(text string) attune.Item {
	if it := m.items[text]; it.Version > m.floor {
		return it
	}
	return attune.Item{}
}

func (m *model) apply(c *attune.Change) bool {
	text := string(c.Key.Text)
	have := m.get(text).Version
	raw := m.items[text].Version
	exact := c.Item.Deleted && raw != 0 && c.Prior == raw
	if c.Item.Version <= m.floor || c.Item.Version <= raw || (!exact && c.Prior != attune.AnyVersion && c.Prior != have) {
		return false
	}
	delete(m.items, text)
	if !c.Item.Deleted {
		m.items[text] = c.Item
	}
	return true
}

func TestReplicaIsAMap(t *testing.T) {
	for _, kind := range []string{"memory", "remote"} {
		t.Run(kind, func(t *testing.T) { rapid.Check(t, func(t *rapid.T) { checkModel(t, kind) }) })
	}
}

func checkModel(t *rapid.T, kind string) {
	var backend kvadapter.Backend = &fakestore.Remote{Store: fakestore.NewStore()}
	if kind == "memory" {
		backend = fakestore.NewMemory()
	}
	r := Open(Options{Backend: backend, Gen: 7, Seed: 99})
	m := &model{items: map[string]attune.Item{}}
	ctx := context.Background()
	last := attune.Version(100)
	texts := rapid.SampledFrom([]string{"a", "b", "c", "d", "e", "key with blank", "\x00\xff"})
	version := func() attune.Version { // mostly newer, as a clock's are
		if rapid.IntRange(0, 9).Draw(t, "old") == 0 {
			return attune.Version(rapid.Uint64Range(1, uint64(last)).Draw(t, "version"))
		}
		last += attune.Version(rapid.Uint64Range(1, 3).Draw(t, "step"))
		return last
	}
	t.Repeat(map[string]func(*rapid.T){
		"change": func(t *rapid.T) {
			text := texts.Draw(t, "key")
			key := keyOf(r, text)
			cur := m.get(text)
			c := attune.Change{Key: key, Prior: rapid.SampledFrom([]attune.Version{
				cur.Version, cur.Version, cur.Version, m.items[text].Version, attune.AnyVersion, 0, 17,
			}).Draw(t, "prior")}
			switch kind := rapid.IntRange(0, 4).Draw(t, "kind"); {
			case kind == 0:
				c.Item.Deleted = true
			case kind == 1 && c.Prior == cur.Version && cur.Version != 0:
				c.Item = cur
				c.Item.Value = nil
				c.Item.Expires = since2020(rapid.Int64Range(2, 1e12).Draw(t, "expires"))
				c.Item.Leased = rapid.Bool().Draw(t, "leased")
			default:
				c.Item.Value = rapid.SliceOfN(rapid.Byte(), 0, 20).Draw(t, "value")
				if rapid.IntRange(0, 20).Draw(t, "large") == 0 {
					c.Item.Value = make([]byte, kvadapter.Large+len(c.Item.Value))
				}
				c.Item.Size = len(c.Item.Value)
				c.Item.Flags = rapid.Uint32().Draw(t, "flags")
				c.Item.Stale = rapid.Bool().Draw(t, "stale")
			}
			c.Stamp(version())
			want := m.apply(&c)
			if want && !c.Item.Deleted && c.Item.Value == nil {
				it := m.items[text]
				it.Value = cur.Value
				m.items[text] = it
			}
			got, err := r.Apply(&c)
			if got != want || err != nil {
				t.Fatalf("Apply(%+v) = %v, %v over %+v, floor %d", c, got, err, cur, m.floor)
			}
			if got {
				if err := r.AwaitStored(ctx, &c); err != nil {
					t.Fatal(err)
				}
			}
		},
		"flush": func(t *rapid.T) {
			if rapid.IntRange(0, 3).Draw(t, "really") == 0 {
				m.floor = max(m.floor, version())
				r.Flush(m.floor)
			}
		},
		"sweep": func(t *rapid.T) {
			for _, c := range r.Dead(0, rapid.IntRange(1, 20).Draw(t, "n"), nil) {
				c.Stamp(version())
				if applied, _ := r.Apply(&c); applied {
					for text := range m.items {
						if r.Hash([]byte(text)) == c.Key.Hash {
							if m.items[text].Version > m.floor {
								t.Fatalf("%q was swept alive", text)
							}
							delete(m.items, text)
						}
					}
				}
			}
		},
		"": func(t *rapid.T) {
			text := texts.Draw(t, "key")
			want := m.get(text)
			it, err := r.Get(ctx, keyOf(r, text), nil, rapid.Bool().Draw(t, "bump"))
			if err != nil {
				t.Fatal(err)
			}
			it.Fetched, it.Accessed = false, 0
			same := bytes.Equal(it.Value, want.Value)
			it.Value, want.Value = nil, nil
			if !same || !reflect.DeepEqual(it, want) {
				t.Fatalf("%q, same value: %t:\ngot  %+v\nwant %+v", text, same, it, want)
			}
			if r.Len() != len(m.items) {
				t.Fatalf("%d items, want %d", r.Len(), len(m.items))
			}
		},
	})
}

func since2020(ms int64) int64 { return index.Epoch + ms }

// slowly is a backend whose Put waits for the test.
type slowly struct {
	*fakestore.Remote
	begin chan kvadapter.Record
	end   chan error
}

func (s *slowly) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	for i := range writes {
		errs[i] = kvadapter.WriteOne(ctx, s, writes[i])
	}
}

func (s *slowly) Put(ctx context.Context, key attune.Key, rec kvadapter.Record) error {
	s.begin <- rec
	select {
	case err := <-s.end:
		if err == nil {
			_ = s.Store.Put(ctx, key, rec)
		}
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func newSlowly() *slowly {
	return &slowly{&fakestore.Remote{Store: fakestore.NewStore()}, make(chan kvadapter.Record), make(chan error)}
}
