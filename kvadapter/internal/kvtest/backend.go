package kvtest

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/simnet"
)

// OpenMemcached opens the backend of servers. It is closed with the test.
func OpenMemcached(t testing.TB, servers, query string) kvadapter.Backend {
	t.Helper()
	var options []kvadapter.Option
	if simnet.Loopback(t) != nil {
		options = append(options, kvadapter.Dial(simnet.Dialer(t)))
	}
	b, err := kvadapter.Open("memcached://"+servers+query, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
	return b
}

// OpenValkey opens the backend of a URL. It is closed with the test.
func OpenValkey(t *testing.T, spec string) kvadapter.Backend {
	t.Helper()
	b, err := kvadapter.Open(spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
	return b
}

// Key returns the key with that text.
func Key(text string) attune.Key {
	b := []byte(text)
	h := uint64(14695981039346656037)
	for _, c := range b {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return attune.Key{Text: b, Hash: attune.KeyHash{h, ^h}}
}

// Record returns a record of generation 7.
func Record(version attune.Version, value string) kvadapter.Record {
	return kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 7, Version: version}, Value: []byte(value)}
}

// MustPut stores rec, or fails the test.
func MustPut(t testing.TB, b kvadapter.Backend, key string, rec kvadapter.Record) {
	t.Helper()
	if err := b.Put(t.Context(), Key(key), rec); err != nil {
		t.Fatalf("put %q: %v", key, err)
	}
}

// MustGet checks that b has exactly that record.
func MustGet(t testing.TB, b kvadapter.Backend, key string, want kvadapter.Record) {
	t.Helper()
	got, err := b.Get(t.Context(), Key(key), nil)
	if err != nil || got.Stamp != want.Stamp || !bytes.Equal(got.Value, want.Value) {
		t.Fatalf("get %q: got %v %.40q, %v; want %v %.40q", key, got.Stamp, got.Value, err, want.Stamp, want.Value)
	}
}

// GetMulti is GetMulti of keys by their text.
func GetMulti(ctx context.Context, b kvadapter.Backend, texts ...string) ([]kvadapter.Record, []error) {
	keys := make([]attune.Key, len(texts))
	for i, text := range texts {
		keys[i] = Key(text)
	}
	recs, errs := make([]kvadapter.Record, len(keys)), make([]error, len(keys))
	b.(kvadapter.Batcher).GetMulti(ctx, keys, false, recs, errs)
	return recs, errs
}

// MustMiss checks that b has no record of key.
func MustMiss(t testing.TB, b kvadapter.Backend, key string) {
	t.Helper()
	if got, err := b.Get(t.Context(), Key(key), nil); !errors.Is(err, kvadapter.ErrNotFound) {
		t.Fatalf("get %q: got %.40q, %v; want ErrNotFound", key, got.Value, err)
	}
}

// MustFail checks that err is of kind, is one line, and has each of words in it.
func MustFail(t testing.TB, err, kind error, words ...string) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got %v, want %v", err, kind)
	}
	if strings.ContainsAny(err.Error(), "\r\n") {
		t.Errorf("more than a line: %q", err)
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Errorf("%q lacks %q", err, word)
		}
	}
}

// Stat returns one statistic of b.
func Stat(t testing.TB, b kvadapter.Backend, name string) int64 {
	t.Helper()
	for _, stat := range b.(kvadapter.Statter).Stats() {
		if stat.Name == name {
			return stat.Value
		}
	}
	t.Fatalf("no stat %s", name)
	return 0
}

// Listed returns how often Scan lists each key.
func Listed(t *testing.T, b kvadapter.Backend) (map[string]int, error) {
	t.Helper()
	seen := make(map[string]int)
	err := b.(kvadapter.Scanner).Scan(t.Context(), func(key []byte, _ kvadapter.Stamp, _ int) bool {
		seen[string(key)]++
		return true
	})
	return seen, err
}

// MustSpareNewer checks that puts and deletions with UpTo leave a newer record as it is.
func MustSpareNewer(t *testing.T, b kvadapter.Backend) {
	t.Helper()
	for n, step := range []struct {
		write kvadapter.Write
		want  string
	}{
		{kvadapter.Write{Record: Record(1, "old")}, "old"},
		{kvadapter.Write{Record: Record(2, "new")}, "new"},
		{kvadapter.Write{Record: Record(1, "old")}, "new"},
		{kvadapter.Write{Record: Record(1, ""), Kind: kvadapter.Delete}, "new"},
		{kvadapter.Write{Record: Record(2, ""), Kind: kvadapter.Delete}, ""},
	} {
		w := step.write
		w.Key, w.UpTo = Key("k"), w.Record.Stamp.Version
		if err := kvadapter.WriteOne(t.Context(), b, w); err != nil {
			t.Fatal(err)
		}
		rec, err := b.Get(t.Context(), w.Key, nil)
		if string(rec.Value) != step.want || errors.Is(err, kvadapter.ErrNotFound) != (step.want == "") {
			t.Fatalf("after step %d: %q, %v; want %q", n, rec.Value, err, step.want)
		}
	}
}
