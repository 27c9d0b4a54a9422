package valkey_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// BenchmarkValkey makes the calls that a controller makes under load, beside the same ones to a
// memcached: allocations are the adapter's and its client library's.
func BenchmarkValkey(b *testing.B) {
	addr := attunetest.StartMemcached(b).Addr
	server := attunetest.StartValkey(b)
	for _, spec := range []string{"valkey://" + server.Addr, "memcached://" + addr} {
		store, err := kvadapter.Open(spec)
		if err != nil {
			b.Fatal(err)
		}
		defer store.Close()
		kind, _, _ := strings.Cut(spec, ":")
		for _, n := range []int{1, 64} {
			keys, writes := make([]attune.Key, n), make([]kvadapter.Write, n)
			recs, errs := make([]kvadapter.Record, n), make([]error, n)
			for i := range keys {
				keys[i] = kvtest.Key(fmt.Sprintf("user:%015d", i))
				writes[i] = kvadapter.Write{Key: keys[i], Record: kvtest.Record(1, strings.Repeat("x", 100))}
			}
			run := func(name string, call func()) {
				b.Run(fmt.Sprintf("%s/%d/%s", name, n, kind), func(b *testing.B) {
					b.ReportAllocs()
					for b.Loop() {
						call()
						for _, err := range errs {
							if err != nil {
								b.Fatal(err)
							}
						}
					}
				})
			}
			run("put", func() { store.(kvadapter.Batcher).WriteMulti(b.Context(), writes, errs) })
			run("get", func() { store.(kvadapter.Batcher).GetMulti(b.Context(), keys, false, recs, errs) })
		}
	}
}
