package attunetest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"
)

// release is the commit of the newest release, whose controllers must work in one cluster with
// those of this tree.
const release = "2b70598"

// Released builds attune of the newest release, from the history of the repository, and returns
// its path. Without that history the test is skipped.
func Released(t testing.TB) string {
	t.Helper()
	tree, err := root()
	if err != nil {
		t.Fatal(err)
	}
	if err := exec.Command("git", "-C", tree, "cat-file", "-e", release+"^{commit}").Run(); err != nil {
		t.Skipf("the release %s is not in the local history: %v", release, err)
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "attune")
	cmd := exec.Command("sh", "-c", fmt.Sprintf("git -C \"$1\" archive %s | tar -x && go build -buildvcs=false -o attune ./cmd/attune", release), "sh", tree)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the release %s: %v\n%s", release, err, out)
	}
	return path
}
