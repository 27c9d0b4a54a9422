package sharding

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/attunekv/attune"
)

func newKeyTexts() *keyTexts {
	return &keyTexts{hash: func(text []byte) attune.KeyHash {
		h := xxh3.Hash128(text)
		return attune.KeyHash{h.Hi, h.Lo}
	}}
}

func TestKeyTextsAgainstMap(t *testing.T) {
	set, want, random := newKeyTexts(), make(map[string]string), rand.New(rand.NewPCG(1, 1))
	for range 50_000 {
		key := fmt.Sprintf("%0*d", 1+random.IntN(250), random.IntN(100))
		if got := set.find(set.hash([]byte(key))); string(got) != want[key] {
			t.Fatalf("found %q, want %q", got, want[key])
		}
		set.add([]byte(key))
		want[key] = key
	}
	for text := range set.all() {
		if want[string(text)] == "" {
			t.Fatalf("%q is listed twice, or was never added", text)
		}
		delete(want, string(text))
	}
	if len(want) > 0 {
		t.Errorf("%d keys are not listed", len(want))
	}
}

func TestMemoryOfKeyTexts(t *testing.T) {
	const keys, length = 200_000, 20
	set, bytes := newKeyTexts(), 0
	for i := range keys {
		set.add(fmt.Appendf(nil, "%0*d", length, i))
	}
	for _, part := range set.parts {
		bytes += cap(part.texts) + 4*cap(part.slots)
	}
	if each := bytes / keys; each > length+18 {
		t.Errorf("a key of %d bytes takes %d", length, each)
	}
}
