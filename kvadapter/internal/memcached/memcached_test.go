package memcached_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/kvadapter/storetest"
	"github.com/attunekv/attune/test/attunetest"
)

// on returns n keys that gomemcache's own selector puts on server i of servers.
func on(t testing.TB, servers []string, i, n int) (keys []string) {
	t.Helper()
	list := new(memcache.ServerList)
	if err := list.SetServers(servers...); err != nil {
		t.Fatal(err)
	}
	for k := 0; len(keys) < n; k++ {
		key := fmt.Sprintf("key-%d", k)
		if addr, _ := list.PickServer(key); addr.String() == servers[i] {
			keys = append(keys, key)
		}
	}
	return keys
}

func TestMemcachedURL(t *testing.T) {
	for _, spec := range []string{
		"memcached://127.0.0.1:11211",
		"memcached://127.0.0.1:11211/",
		"memcached://cache1:11211,cache2:11211,cache1:11211?timeout=1s&max_idle=1",
		"memcached://[::1]:11211",
		"memcached:///run/a.sock",
		"memcached:///run/a.sock,/run/b.sock?max_idle=8",
		" memcached://cache1:11211, cache-2.example.com.:11211 ,\t10.0.0.3:11211, [fe80::1%eth0]:11211 ?timeout=1s\n",
		"memcached:///run/a.sock, /run/b.sock",
	} {
		b, err := kvadapter.Open(spec)
		if err != nil {
			t.Errorf("%s: %v", spec, err)
			continue
		}
		b.Close()
	}
	for _, test := range []struct{ spec, want string }{
		{"memcached://", `server ""`},
		{"memcached://cache1", `server "cache1"`},
		{"memcached://cache1:11211,", `server ""`},
		{"memcached://:11211", `server ":11211"`},
		{"memcached://cache1:0", `server "cache1:0"`},
		{"memcached://cache1:70000", `server "cache1:70000"`},
		{"memcached://cache1:11211, ,cache2:11211", `server ""`},
		{"memcached://cache1:11211 cache2:11211", `server "cache1:11211 cache2:11211"`},
		{"memcached://cache 1:11211", `server "cache 1:11211"`},
		{"memcached://cache1:11211;cache2:11211", `server "cache1:11211;cache2:11211"`},
		{"memcached://10.0.0.256:11211", `server "10.0.0.256:11211"`},
		{"memcached://cache1..example:11211", `server "cache1..example:11211"`},
		{"memcached://user:secret@cache1:11211", "password_file"},
		{"memcached://cache1:11211?timeout=5", "timeout=5"},
		{"memcached://cache1:11211?timeout=-1s", "timeout=-1s"},
		{"memcached://cache1:11211?max_idle=0", "max_idle=0"},
		{"memcached://cache1:11211?max_idle=many", "max_idle=many"},
		{"memcached://cache1:11211?timout=1s", "unknown option timout: valid are timeout, max_idle"},
		{"memcached://cache1:11211?timeout=1s&timeout=2s", "timeout is given twice"},
		{"memcached://cache1:11211?timeout=%zz", "invalid URL escape"},
	} {
		b, err := kvadapter.Open(test.spec)
		if err == nil {
			b.Close()
			t.Errorf("%s: accepted", test.spec)
		} else if !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %q lacks %q", test.spec, err, test.want)
		}
	}
}

func TestMemcachedHoldsToBackend(t *testing.T) {
	_, addr := startMemcached(t, "-m", "512") // large enough that no record of the suite is evicted
	storetest.Run(t, func(t *testing.T) kvadapter.Backend {
		b, err := kvadapter.Open("memcached://" + addr + "?timeout=2m")
		if err != nil {
			t.Fatal(err)
		}
		return b
	}, storetest.Options{MaxValue: 900 << 10}) // memcached counts key and header in its 1 MiB
}

func TestMemcachedPutGetDelete(t *testing.T) {
	_, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	keys := []string{"a", "", "a b", "a\r\nb", "\x00\x01", "\xff", "\xfe", "é", strings.Repeat("k", 250), strings.Repeat("\x7f", 250)}
	for i, key := range keys {
		kvtest.MustPut(t, b, key, kvtest.Record(attune.Version(i+1), "value of "+key))
	}
	for i, key := range keys {
		kvtest.MustGet(t, b, key, kvtest.Record(attune.Version(i+1), "value of "+key))
	}
	for _, key := range keys {
		for range 2 { // a key that has no record is no error
			if err := b.Delete(t.Context(), kvtest.Key(key)); err != nil {
				t.Fatalf("delete %q: %v", key, err)
			}
		}
		kvtest.MustMiss(t, b, key)
	}
	kvtest.MustPut(t, b, "kept", kvtest.Record(1, "v"))
	if err := b.Delete(t.Context(), attune.Key{Hash: kvtest.Key("kept").Hash}); err != nil {
		t.Fatal(err)
	}
	kvtest.MustGet(t, b, "kept", kvtest.Record(1, "v"))
}

func TestMemcachedGetFillsTheBuffer(t *testing.T) {
	_, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "value"))
	buf := make([]byte, 3, 64)
	got, err := b.Get(t.Context(), kvtest.Key("k"), buf)
	if err != nil || string(got.Value) != "value" || &got.Value[0] != &buf[0] {
		t.Fatalf("got %q, %v, in the buffer: %v", got.Value, err, &got.Value[0] == &buf[0])
	}
	kvtest.MustPut(t, b, "empty", kvtest.Record(2, ""))
	got, err = b.Get(t.Context(), kvtest.Key("empty"), nil)
	if err != nil || got.Value == nil || len(got.Value) != 0 {
		t.Fatalf("empty value: got %#v, %v", got.Value, err)
	}
}

func TestMemcachedForeignBytesAreAMiss(t *testing.T) {
	_, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	other := memcache.New(addr)
	defer other.Close()

	kvtest.MustPut(t, b, "ours", kvtest.Record(1, "value"))
	item, err := other.Get("ours")
	if err != nil {
		t.Fatal(err)
	}
	ours := item.Value
	altered := func(at int) []byte {
		raw := bytes.Clone(ours)
		raw[at] ^= 0x80
		return raw
	}
	for name, raw := range map[string][]byte{
		"text":            []byte("a value that some other client wrote"),
		"empty":           {},
		"short":           []byte("short"),
		"truncated stamp": ours[:15],
		"wrong magic":     altered(0),
		"wrong format":    altered(2),
		"wrong flags":     altered(3),
	} {
		if err := other.Set(&memcache.Item{Key: "k", Value: raw}); err != nil {
			t.Fatal(err)
		}
		before := kvtest.Stat(t, b, "server_0_foreign")
		if got, err := b.Get(t.Context(), kvtest.Key("k"), nil); !errors.Is(err, kvadapter.ErrNotFound) {
			t.Errorf("%s: got %q, %v; want ErrNotFound", name, got.Value, err)
		}
		if recs, errs := kvtest.GetMulti(t.Context(), b, "k"); !errors.Is(errs[0], kvadapter.ErrNotFound) || recs[0].Value != nil {
			t.Errorf("%s: multi: got %q, %v; want a miss", name, recs[0].Value, errs[0])
		}
		if n := kvtest.Stat(t, b, "server_0_foreign") - before; n != 2 {
			t.Errorf("%s: %d counted as foreign, want 2", name, n)
		}
	}
	// Another generation is the caller's to judge.
	rec := kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 1 << 31, Version: 1<<64 - 2}, Value: []byte("v")}
	kvtest.MustPut(t, b, "k", rec)
	kvtest.MustGet(t, b, "k", rec)
}

func TestMemcachedPlacementIsThatOfServerList(t *testing.T) {
	var addrs []string
	for range 3 {
		_, addr := startMemcached(t)
		addrs = append(addrs, addr)
	}
	addrs = append(addrs, addrs[0]) // twice the weight
	b := kvtest.OpenMemcached(t, strings.Join(addrs, ","), "?timeout=2m")
	other := memcache.New(addrs...)
	defer other.Close()
	for i := range 60 {
		key := fmt.Sprintf("key-%d", i)
		kvtest.MustPut(t, b, key, kvtest.Record(1, "v"))
		if item, err := other.Get(key); err != nil || len(item.Value) != 17 {
			t.Fatalf("gomemcache does not find %s where it looks: %v", key, err)
		}
	}
	for i, addr := range addrs[:3] {
		if n := kvtest.Stat(t, b, fmt.Sprintf("server_%d_puts", i)); n == 0 {
			t.Errorf("no key on %s", addr)
		}
	}
}

func TestMemcachedGetMulti(t *testing.T) {
	_, one := startMemcached(t)
	_, two := startMemcached(t)
	b := kvtest.OpenMemcached(t, one+","+two, "?timeout=2m")
	var keys []string
	want := make(map[int]kvadapter.Record)
	for i := range 450 { // some batches for each server
		text := fmt.Sprintf("key %d", i) // hashed
		if i%2 == 0 {
			text = fmt.Sprintf("key-%d", i)
		}
		keys = append(keys, text)
		if i%3 != 0 {
			want[i] = kvtest.Record(attune.Version(i), strings.Repeat("x", i%7))
			kvtest.MustPut(t, b, text, want[i])
		}
	}
	keys, want[len(keys)] = append(keys, keys[1]), want[1]
	recs, errs := kvtest.GetMulti(t.Context(), b, keys...)
	for i, got := range recs {
		w, ok := want[i]
		if (ok && errs[i] != nil) || (!ok && !errors.Is(errs[i], kvadapter.ErrNotFound)) || got.Stamp != w.Stamp || !bytes.Equal(got.Value, w.Value) {
			t.Errorf("%q: got %v %q %v, want %v %q", keys[i], got.Stamp, got.Value, errs[i], w.Stamp, w.Value)
		}
	}
}

func TestMemcachedLargeValues(t *testing.T) {
	_, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	for _, size := range []int{kvadapter.Large - 1, kvadapter.Large, 900 << 10} {
		rec := kvtest.Record(1, strings.Repeat("0123456789abcdef", size/16+1)[:size])
		kvtest.MustPut(t, b, "k", rec)
		kvtest.MustGet(t, b, "k", rec)
	}
	err := b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(2, strings.Repeat("x", 1<<20)))
	kvtest.MustFail(t, err, kvadapter.ErrTooLarge, addr, "-I")
	kvtest.MustMiss(t, b, "k") // memcached dropped what it had
	kvtest.MustPut(t, b, "k", kvtest.Record(3, "v"))
	kvtest.MustGet(t, b, "k", kvtest.Record(3, "v"))
}

func TestMemcachedFull(t *testing.T) {
	addr := attunetest.StartMemcached(t, "-M", "-m", "2").Addr
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	var err error
	for i := range 1000 {
		err = b.Put(t.Context(), kvtest.Key(fmt.Sprint(i)), kvtest.Record(1, strings.Repeat("x", 100<<10)))
		if err != nil {
			break
		}
	}
	kvtest.MustFail(t, err, kvadapter.ErrFull, addr, "-m")
}

func TestMemcachedUnixSocket(t *testing.T) {
	var socks []string
	for _, name := range []string{"a.sock", "b.sock"} {
		socks = append(socks, attunetest.StartMemcached(t, "-s", filepath.Join(t.TempDir(), name)).Addr)
	}
	b := kvtest.OpenMemcached(t, strings.Join(socks, ","), "?timeout=2m")
	for i := range 20 {
		kvtest.MustPut(t, b, fmt.Sprint(i), kvtest.Record(1, "v"))
		kvtest.MustGet(t, b, fmt.Sprint(i), kvtest.Record(1, "v"))
	}
	if kvtest.Stat(t, b, "server_0_puts") == 0 || kvtest.Stat(t, b, "server_1_puts") == 0 {
		t.Error("one socket has it all")
	}
}

func TestMemcachedContext(t *testing.T) {
	t.Parallel()
	server, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m&max_idle=1")
	cause := errors.New("drained")
	ended, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	_, getErr := b.Get(ended, kvtest.Key("k"), nil)
	_, multiErrs := kvtest.GetMulti(ended, b, "k")
	for verb, err := range map[string]error{
		"get":    getErr,
		"put":    b.Put(ended, kvtest.Key("k"), kvtest.Record(1, "v")),
		"delete": b.Delete(ended, kvtest.Key("k")),
		"multi":  multiErrs[0],
	} {
		if !errors.Is(err, cause) {
			t.Errorf("%s: got %v, want the cause", verb, err)
		}
	}
	kvtest.MustMiss(t, b, "k") // nothing was sent

	// The only connection is taken by a call that hangs; the next call waits for
	// it, no longer than its context.
	server.Pause()
	var wg sync.WaitGroup
	wg.Go(func() {
		if _, err := b.Get(t.Context(), kvtest.Key("k"), nil); !errors.Is(err, kvadapter.ErrUnavailable) {
			t.Errorf("hung: got %v", err)
		}
	})
	attunetest.Eventually(t, "a call is in flight", func() bool { return kvtest.Stat(t, b, "server_0_busy") > 0 })
	waiting, cancel := context.WithCancelCause(t.Context())
	timer := time.AfterFunc(50*time.Millisecond, func() { cancel(cause) })
	defer timer.Stop()
	if _, err := b.Get(waiting, kvtest.Key("k"), nil); !errors.Is(err, cause) {
		t.Errorf("waiting: got %v", err)
	}
	server.Kill()
	wg.Wait()
}

// TestMemcachedConnectionsAreBounded has many more callers than connections.
func TestMemcachedConnectionsAreBounded(t *testing.T) {
	_, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m&max_idle=4")
	var wg sync.WaitGroup
	for i := range 100 {
		wg.Go(func() {
			for range 10 {
				if err := b.Put(t.Context(), kvtest.Key(fmt.Sprint(i)), kvtest.Record(1, "v")); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	if n := kvtest.Stat(t, b, "server_0_dials"); n < 1 || n > 4 {
		t.Errorf("%d connections, want 1 to 4", n)
	}
}

// TestMemcachedConcurrent checks that concurrent calls never see each other's bytes: a value encodes
// its key and version.
func TestMemcachedConcurrent(t *testing.T) {
	_, one := startMemcached(t)
	_, two := startMemcached(t)
	b := kvtest.OpenMemcached(t, one+","+two, "?timeout=2m")
	value := func(key int, v attune.Version) []byte {
		raw := binary.LittleEndian.AppendUint64(nil, uint64(key))
		raw = binary.LittleEndian.AppendUint64(raw, uint64(v))
		return bytes.Repeat(raw, 1+int(v)%200)
	}
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			buf := make([]byte, 0, 4096)
			for i := range 200 {
				k := (g + i) % 10
				key := kvtest.Key(fmt.Sprint(k))
				v := attune.Version(g*1000 + i)
				if err := b.Put(t.Context(), key, kvadapter.Record{Stamp: kvadapter.Stamp{Version: v}, Value: value(k, v)}); err != nil {
					t.Error(err)
					return
				}
				got, err := b.Get(t.Context(), key, buf)
				if err != nil || !bytes.Equal(got.Value, value(k, got.Stamp.Version)) {
					t.Errorf("key %d: %d bytes of another record, %v", k, len(got.Value), err)
					return
				}
				if i%20 == 0 {
					recs, errs := kvtest.GetMulti(t.Context(), b, "0", "1")
					for k, got := range recs {
						if (errs[k] == nil && !bytes.Equal(got.Value, value(k, got.Stamp.Version))) ||
							(errs[k] != nil && !errors.Is(errs[k], kvadapter.ErrNotFound)) {
							t.Errorf("key %d: bytes of another record, or %v", k, errs[k])
						}
					}
				}
			}
		})
	}
	wg.Wait()
}

func TestPartHoldsToBackend(t *testing.T) {
	attunetest.Slow(t)
	t.Run("parts only", func(t *testing.T) { testParts(t, kvadapter.PartsOnly) })
	t.Run("beside the whole", func(t *testing.T) { testParts(t, kvadapter.BesideWhole) })
}

func testParts(t *testing.T, mark kvadapter.Mark) {
	_, addr := startMemcached(t, "-m", "512")
	shards, err := kvadapter.OpenShards("memcached://" + addr + "?timeout=2m")
	if err != nil {
		t.Fatal(err)
	}
	defer shards.Close()
	part := func(shard int) kvadapter.Backend {
		b, _ := shards.Part(mark, shard, 1, func() float64 { return 1 }) // of servers, it cannot fail
		return b
	}
	storetest.Run(t, func(*testing.T) kvadapter.Backend { return part(1) }, storetest.Options{MaxValue: 900 << 10})

	// Shards do not see each other, also where memcached has the hash of a key in place of its text.
	keys := []attune.Key{storetest.Key("k"), storetest.Key("a b"), storetest.Key(strings.Repeat("k", 250))}
	for _, key := range keys {
		for _, shard := range []int{2, 21} {
			if err := part(shard).Put(t.Context(), key, kvadapter.Record{Value: []byte{byte(shard)}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	hash := func(text []byte) attune.KeyHash { return storetest.Key(string(text)).Hash }
	if err := shards.Sweep(t.Context(), mark, hash, func(shard int) bool { return shard == 21 }, func(_ int, _ kvadapter.Stamp, remove func() error) error { return remove() }); err != nil {
		t.Fatal(err)
	}
	for _, key := range keys {
		rec, err := part(2).Get(t.Context(), key, nil)
		if _, swept := part(21).Get(t.Context(), key, nil); err != nil || rec.Value[0] != 2 || !errors.Is(swept, kvadapter.ErrNotFound) {
			t.Errorf("%.10q: shard 2 has %v, %v; shard 21 after its sweep: %v", key.Text, rec.Value, err, swept)
		}
	}
}
