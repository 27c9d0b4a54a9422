package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/test/attunetest"
)

// Pipelined reads that are fetched ahead in several rounds, because some count
// as uses and some do not, each get their own key's value.
func TestReadsFetchedAheadKeepTheirKeys(t *testing.T) {
	t.Parallel()
	m := attunetest.StartMemcached(t)
	cfg := testConfig(t)
	cfg.Backend = "memcached://" + m.Addr + patient
	c := dial(t, start(t, cfg))
	var ask, want strings.Builder
	for i := range shard.BatchSize {
		c.set(fmt.Sprint("k", i), []byte(fmt.Sprint("v", i)))
		quiet := ""
		if i%2 == 1 || i%7 == 0 {
			quiet = " u"
		}
		fmt.Fprintf(&ask, "mg k%d k v%s\r\n", i, quiet)
		fmt.Fprintf(&want, "VA %d kk%d\r\nv%d\r\n", len(fmt.Sprint("v", i)), i, i)
	}
	c.ask(ask.String(), want.String())
}
