package disk

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCheapestSyncFollowsTheBootID(t *testing.T) {
	defer func(path string) { bootIDFile = path }(bootIDFile)
	bootIDFile = filepath.Join(t.TempDir(), "boot_id")
	if got := CheapestSync(); got != Always {
		t.Errorf("%v without a boot id", got)
	}
	if err := os.WriteFile(bootIDFile, []byte("id\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := CheapestSync(); got != OS {
		t.Errorf("%v with a boot id", got)
	}
}
