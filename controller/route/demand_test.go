package route

import (
	"testing"

	"github.com/attunekv/attune"
)

func TestBytesInTransit(t *testing.T) {
	for _, c := range []struct {
		value   int
		sharded bool
		want    int
	}{{1000, true, 1512}, {100_000, false, 100_512}, {100_000, true, 300_512}} {
		if got := bytesInTransit(&attune.Op{Value: make([]byte, c.value)}, c.sharded); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
