package env

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/controller/config"
)

// The temporary file is in the data directory. If that is unusable, the log names it.
func TestTemporaryFileIsInTheDataDirectory(t *testing.T) {
	for _, exists := range []bool{true, false} {
		core, logs := observer.New(zap.WarnLevel)
		cfg := config.Default()
		cfg.DataDir, cfg.Log = filepath.Join(t.TempDir(), "data"), zap.New(core)
		if exists {
			if err := os.MkdirAll(cfg.StateDir(), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		e := New(cfg, nil)
		chunk := e.Budget.Spill.Put([]byte("data"))
		warned := strings.Contains(fmt.Sprint(logs.All()), "no temporary file")
		if (chunk != nil) != exists || warned == exists {
			t.Errorf("directory %t: written %t, log %v", exists, chunk != nil, logs.All())
		}
		if warned && !strings.Contains(fmt.Sprint(logs.All()[0].ContextMap()), cfg.DataDir) {
			t.Errorf("the warning does not name the directory: %v", logs.All()[0].ContextMap())
		}
		chunk.Free()
		e.Close()
	}
}
