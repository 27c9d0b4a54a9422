//go:build unix

package pebble

import (
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Any other error of a flush ends the process.
func TestPebbleWaitsForItsQuota(t *testing.T) {
	t.Parallel()
	var refusals atomic.Int64
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && refusals.Add(-1) >= 0 {
			return syscall.EDQUOT
		}
		return nil
	}))
	s, err := openPebble(pebbleOptions{URL{dir: "/d/bytes", cache: 1 << 20}, disk}, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.Put(t.Context(), attune.Key{Text: []byte("k")}, base.Record{Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	refusals.Store(2)
	if err := s.Sync(t.Context()); err != nil || refusals.Load() >= 0 {
		t.Errorf("Sync returns %v, with %d refusals left", err, refusals.Load())
	}
}
