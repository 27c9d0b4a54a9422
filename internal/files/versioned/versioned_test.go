package versioned

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"
)

func TestVersions(t *testing.T) {
	const document = `{"a":[1,2]}`
	for _, stored := range []string{document, "[" + document + "]", "[[" + document + "]]"} {
		if version, got, err := Unwrap([]byte(stored), 2); version != 1 || string(got) != stored || err != nil {
			t.Errorf("%s: version %d, %s, %v", stored, version, got, err)
		}
	}
	second := Wrap(2, []byte(document))
	if version, got, err := Unwrap(second, 2); version != 2 || string(got) != document || err != nil {
		t.Errorf("%s: version %d, %s, %v", second, version, got, err)
	}
	if _, _, err := Unwrap(Wrap(3, []byte(document)), 2); !errors.Is(err, ErrUnknown) {
		t.Errorf("a later version: %v", err)
	}
	// These are the ways in which release 0.10.0 reads a layout and a map.
	for _, read := range [][]byte{second, bytes.Trim(second, "[]")} {
		if json.Unmarshal(read, new(struct{})) == nil {
			t.Errorf("%s is read without its version", read)
		}
	}
}

func FuzzUnwrap(f *testing.F) {
	f.Add([]byte(`[2,{"a":1}]`))
	f.Add([]byte(`[{"a":1,"b":2}]`))
	f.Fuzz(func(t *testing.T, stored []byte) {
		version, document, err := Unwrap(stored, 2)
		if err != nil {
			return
		}
		again, same, err := Unwrap(Wrap(version, document), 2)
		if again != version || !bytes.Equal(same, document) || err != nil {
			t.Errorf("version %d of %q becomes %d of %q: %v", version, document, again, same, err)
		}
	})
}
