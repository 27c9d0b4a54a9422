package debtfile

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/files/storedir"
)

var shop = Owner{Listen: "/run/a@b/socket", User: "sh/../\xf6p"}

func open(t *testing.T, path string, limit int64) *Dir {
	t.Helper()
	d, err := Open(path, limit)
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func recordsOf(keys ...string) (all []Record) {
	for _, key := range keys {
		all = append(all, Record{Key: key, Before: time.Now()})
	}
	return all
}

func keysOf(t *testing.T, f *File) (keys []string) {
	t.Helper()
	next, _, err := f.Read(0, func(r Record) bool {
		keys = append(keys, r.Key)
		return true
	})
	if err != nil || next != f.Size() {
		t.Fatalf("reading ends at %d of %d: %v", next, f.Size(), err)
	}
	return keys
}

// Later releases must read this file.
func TestVersion1IsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "debts-1@127.0.0.1%3A11211@shop"
		stored, err := os.ReadFile("testdata/version1")
		must(t, err)
		path := t.TempDir()
		must(t, os.WriteFile(filepath.Join(path, name), stored, 0o600))
		d := open(t, path, 1<<20)
		if len(d.Found) != 1 || d.Found[0].Owner != (Owner{"127.0.0.1:11211", "shop"}) || d.Bytes() != int64(len(stored)) {
			t.Fatalf("found %v with %d bytes", d.Found, d.Bytes())
		}
		now := time.Now() // the first moment of 2000
		want := []Record{{"price:7", now.Add(-time.Second), time.Time{}}, {"a \"b\"\n\xff", now.Add(-time.Second), now.Add(-time.Minute)}, {"future", now, now}}
		var got []Record
		_, damaged, err := d.Found[0].Read(0, func(r Record) bool {
			got = append(got, r)
			return true
		})
		equal := func(a, b Record) bool {
			return a.Key == b.Key && a.Before.Equal(b.Before) && a.LastingBefore.Equal(b.LastingBefore)
		}
		if !slices.EqualFunc(got, want, equal) || damaged > 0 || err != nil {
			t.Errorf("read %v, and %d damaged lines: %v", got, damaged, err)
		}
		if written := encode(want[:2]); !strings.HasPrefix(string(stored), string(written)) {
			t.Errorf("this release writes %q", written)
		}
	})
}

func TestPowerFailureLosesOnlyTheLastAppend(t *testing.T) {
	first, second := encode(recordsOf("a", "b")), encode(recordsOf("torn"))
	tails := [][]byte{make([]byte, 10_000)}
	for size := range len(second) - 1 {
		tails = append(tails, second[:size])
	}
	path := t.TempDir()
	for _, tail := range tails {
		must(t, os.WriteFile(filepath.Join(path, shop.fileName()), slices.Concat(first, tail), 0o600))
		d := open(t, path, 1<<20)
		must(t, d.Found[0].Append(recordsOf("c")))
		if keys := keysOf(t, d.Found[0]); !slices.Equal(keys, []string{"a", "b", "c"}) {
			t.Errorf("after %.60q, the keys are %q", tail, keys)
		}
		must(t, d.Close())
	}
}

func TestChangedByteNamesNoOtherKey(t *testing.T) {
	line := encode(recordsOf("key"))[1:]
	for i := range line {
		changed := slices.Clone(line)
		changed[i] ^= 1
		if r, isValid := decode(changed); isValid {
			t.Errorf("%q is read as %v", changed, r)
		}
	}
}

func TestReadContinuesAtTheRecordThatWasNotTaken(t *testing.T) {
	f := open(t, t.TempDir(), 1<<20).New(shop)
	must(t, f.Append(recordsOf("a", "b")))
	must(t, f.Append(recordsOf("c")))
	var keys []string
	for next := int64(0); next < f.Size(); {
		var err error
		room := len(keys) + 1
		next, _, err = f.Read(next, func(r Record) bool {
			if len(keys) == room {
				return false
			}
			keys = append(keys, r.Key)
			return true
		})
		must(t, err)
	}
	if !slices.Equal(keys, []string{"a", "b", "c"}) {
		t.Errorf("the keys are %q", keys)
	}
}

func TestFilesShareTheLimit(t *testing.T) {
	path, size := t.TempDir(), int64(len(encode(recordsOf("a", "b"))))
	d := open(t, path, size)
	f, other := d.New(shop), d.New(Owner{Listen: shop.Listen})
	must(t, f.Append(recordsOf("a", "b")))
	if err := other.Append(recordsOf("c")); !errors.Is(err, ErrFull) || !errors.Is(other.Replace(recordsOf("c")), ErrFull) {
		t.Errorf("an append beyond the limit gives %v", err)
	}
	must(t, f.Replace(recordsOf("b")))
	if keys := keysOf(t, f); !slices.Equal(keys, []string{"b"}) {
		t.Errorf("the keys are %q", keys)
	}
	must(t, f.Replace(nil))
	must(t, other.Append(recordsOf("c")))
	if entries, _ := os.ReadDir(path); len(entries) != 2 || d.Bytes() != other.Size() {
		t.Errorf("the directory has %v, with %d bytes", entries, d.Bytes())
	}
}

func TestOpenLocksAndLeavesOtherVersionsAlone(t *testing.T) {
	path := t.TempDir()
	later, unfinished := filepath.Join(path, "debts-2@a@"), filepath.Join(path, shop.fileName()+tmpSuffix)
	for _, file := range []string{later, unfinished} {
		must(t, os.WriteFile(file, encode(recordsOf("k")), 0o600))
	}
	d := open(t, path, 1<<20)
	if _, err := os.Stat(unfinished); err == nil || len(d.Found) > 0 || !slices.Equal(d.Unknown, []string{later}) {
		t.Errorf("found %v and %v; the unfinished file: %v", d.Found, d.Unknown, err)
	}
	if _, err := Open(path, 1<<20); !errors.Is(err, storedir.ErrInUse) {
		t.Errorf("a second Open gives %v", err)
	}
}

func FuzzRecord(f *testing.F) {
	f.Add("key")
	f.Add(string(encode(recordsOf("a b\n"))[1:]))
	f.Fuzz(func(t *testing.T, text string) {
		if r, isValid := decode([]byte(text)); isValid && r.Before.After(time.Now()) {
			t.Errorf("%q is a debt from the future", text)
		}
		line := encode(recordsOf(text))[1:]
		if r, isValid := decode(line); !isValid || r.Key != text || strings.Count(string(line), "\n") != 1 {
			t.Errorf("%q is read as %v", line, r)
		}
	})
}
