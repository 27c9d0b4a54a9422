package embedded_test

import (
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/embedded"
	"github.com/attunekv/attune/kvadapter/storetest"
)

// Indexed has the methods of the Records that Attach returns.
var _ kvadapter.Overflowing = (*embedded.Indexed)(nil)

func openEmbedded(*testing.T) kvadapter.Backend { return embedded.NewIndexed() }

func TestEmbeddedConforms(t *testing.T) {
	storetest.Run(t, openEmbedded, storetest.Options{})
}

// TestEmbeddedDoesNotAllocate: common operations produce no garbage if the buffer is large enough.
func TestEmbeddedDoesNotAllocate(t *testing.T) {
	s := embedded.NewIndexed()
	key, value := storetest.Key("k"), storetest.Value(5000, 1)
	buf := make([]byte, 0, len(value))
	var h kvadapter.Handle
	if n := testing.AllocsPerRun(100, func() {
		for _, size := range []int{100, 100, len(value), 100} {
			if err := s.Write(&h, key, kvadapter.Record{Value: value[:size]}); err != nil {
				t.Error(err)
			}
			s.Read(h, buf)
		}
		s.Free(h)
		h = 0
		s.Compact()
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
