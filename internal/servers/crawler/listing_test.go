package crawler

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
)

func TestParse(t *testing.T) {
	for line, want := range map[string]struct {
		item string
		more bool
		err  error
	}{
		"key=a%20b+%FF exp=-1 la=1 cas=1 fetch=no cls=1 size=63":  {item: `"a b+\xff" 63`, more: true},
		"key=a exp=-1 la=1 cas=1 fetch=no cls=1 size=60 flags=7 ": {item: `"a" 60`, more: true},
		"OK":                           {more: true},
		"END":                          {},
		"ERROR locked try again later": {err: ErrBusy},
		"BADCLASS invalid class id":    {err: ErrNoListing},
		"key=%zz size=1":               {err: ErrNoListing},
		"key=a":                        {err: ErrNoListing},
	} {
		item := ""
		more, err := Parse([]byte(line), func(it Item) { item = fmt.Sprintf("%q %d", it.Key, it.Size) })
		if item != want.item || more != want.more || !errors.Is(err, want.err) {
			t.Errorf("%q: got %s, %v, %v; want %+v", line, item, more, err, want)
		}
	}
}

// FuzzParse checks that a line has at most one key of a valid length, which outlasts the line.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"key=a%20b exp=-1 size=63", "key=%FF00 size=1 flags=7", "key=%", "key= size=1", "OK", "END"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		line := bytes.Clone(input)
		var keys [][]byte
		more, err := Parse(line, func(it Item) { keys = append(keys, it.Key) })
		if !bytes.Equal(line, input) {
			t.Fatal("the line has changed")
		}
		if keys == nil {
			return
		}
		key := bytes.Clone(keys[0])
		clear(line)
		if len(keys) > 1 || !more || err != nil {
			t.Fatalf("got %q, %v, %v", keys, more, err)
		}
		if len(key) == 0 || len(key) > maxKey || !bytes.Equal(key, keys[0]) {
			t.Fatalf("the key was %q, and is %q", key, keys[0])
		}
	})
}
