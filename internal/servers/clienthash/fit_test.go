package clienthash

import (
	"fmt"
	"testing"
)

func TestFitNamesTheHashThatHasPlacedTheKeys(t *testing.T) {
	const list = Scheme + "10.0.0.1:11211,10.0.0.2:11211,10.0.0.3:11211?"
	wrong := mustParse(t, list+"hash=spymemcached")
	place := func(n int, pick func(key []byte) int) [][][]byte {
		keys := make([][][]byte, 3)
		for i := range n {
			key := fmt.Appendf(nil, "memc.sess.key.%x", i*40503)
			keys[pick(key)] = append(keys[pick(key)], key)
		}
		return keys
	}
	for _, options := range []string{"hash=modula", "hash=dalli", "hash=php_memcache", "hash=modula:md5", "hash=ketama&prefix=memc.sess.key."} {
		right := mustParse(t, list+options)
		if got := wrong.Fit(place(400, right.Pick)); got.String() != right.String() {
			t.Errorf("keys of %s fit %q", options, got)
		}
		if got := wrong.Fit(place(leastFitKeys-1, right.Pick)); got != nil {
			t.Errorf("a few keys of %s fit %q", options, got)
		}
	}
	for name, pick := range map[string]func([]byte) int{
		"an unknown hash": func(key []byte) int { return int(murmur3(key) % 3) },
		"the hash in use": wrong.Pick,
		"one server":      func([]byte) int { return 2 },
	} {
		if got := wrong.Fit(place(400, pick)); got != nil {
			t.Errorf("keys of %s fit %q", name, got)
		}
	}
}
