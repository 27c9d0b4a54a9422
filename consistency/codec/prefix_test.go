package codec

import (
	"errors"
	"reflect"
	"testing"

	"github.com/attunekv/attune"
)

func TestTheFlushOfAPrefixIsNeverAFlushAll(t *testing.T) {
	const verbAt = 2
	for _, text := range [][]byte{nil, []byte("a:")} {
		ops := []attune.Op{{Verb: attune.Flush, Key: attune.Key{Text: text}}}
		data := AppendOps(nil, ops)
		if got, err := DecodeOps(data, nil); err != nil || !reflect.DeepEqual(got, ops) {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
		if known := attune.Verb(data[verbAt]) <= attune.Flush; known != (text == nil) {
			t.Errorf("%q: older releases accept it: %v", text, known)
		}
		data[verbAt] ^= byte(attune.Flush ^ flushPrefix)
		if _, err := DecodeOps(data, nil); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%q with the other verb: %v", text, err)
		}
	}
}
