package pebble

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.uber.org/zap"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/test/attunetest"
)

func TestPebbleReadsADamagedBlockOnce(t *testing.T) {
	o := pebbleOptions{URL{dir: filepath.Join(t.TempDir(), "bytes"), cache: 1 << 20}, vfs.Default}
	s, err := openPebble(o, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	keys := []string{"a", "b", "c", "d"}
	for _, key := range keys {
		value := make([]byte, 5000) // each is a block, and does not compress
		_, _ = rand.NewChaCha8([32]byte{key[0]}).Read(value)
		err = errors.Join(err, s.Put(t.Context(), testPebbleKey(key), base.Record{Stamp: base.Stamp{Gen: 1, Version: 1}, Value: value}))
	}
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	tables, _ := filepath.Glob(filepath.Join(o.dir, "*.sst"))
	if len(tables) != 1 {
		t.Fatalf("the tables are %q", tables)
	}
	table, err := os.OpenFile(tables[0], os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = table.WriteAt([]byte("damage"), 100)
	if err := errors.Join(err, table.Close()); err != nil {
		t.Fatal(err)
	}

	var reads atomic.Int64
	o.fs = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && op.Offset == 0 && strings.HasSuffix(op.Path, filepath.Base(tables[0])) {
			reads.Add(1)
		}
		return nil
	}))
	s, err = openPebble(o, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	missing := 0
	for _, key := range keys {
		if _, err := s.Get(t.Context(), testPebbleKey(key), nil); err != nil {
			missing++
		}
	}
	attunetest.Eventually(t, "the file is replaced", func() bool { return s.dropped.Load() > 0 })
	if missing != 1 || reads.Load() != 1 {
		t.Errorf("%d values are missing, and the damaged block was read %d times", missing, reads.Load())
	}
}
