package attunetest

import (
	"fmt"
	"os/exec"
	"testing"
)

// Released returns the path of attune of the newest release, whose controllers must work in one cluster with
// those of this tree. It is built from the history of the repository; without that the test is skipped.
func Released(t testing.TB) string {
	t.Helper()
	return buildRelease(t, &released, "5a419e6")
}

// ReleasedLast is Released for the first release that evicts for its cache servers.
func ReleasedLast(t testing.TB) string {
	t.Helper()
	return buildRelease(t, &releasedLast, "9097e16")
}

// ReleasedWithoutCorrections is Released for the last release in which a conditional change undoes a set or delete.
func ReleasedWithoutCorrections(t testing.TB) string {
	t.Helper()
	return buildRelease(t, &releasedWithoutCorrections, "c80b5aa")
}

// ReleasedWithoutShards is Released for the release that has neither shards nor flush_prefix.
func ReleasedWithoutShards(t testing.TB) string {
	t.Helper()
	return buildRelease(t, &releasedWithoutShards, "2b70598")
}

func buildRelease(t testing.TB, p *program, release string) string {
	t.Helper()
	tree, err := root()
	if err != nil {
		t.Fatal(err)
	}
	if err := exec.Command("git", "-C", tree, "cat-file", "-e", release+"^{commit}").Run(); err != nil {
		t.Skipf("the release %s is not in the local history: %v", release, err)
	}
	return p.path(t, func(dir string) error {
		if out, err := exec.Command("sh", "-c", `git -C "$1" archive "$2" | tar -x -C "$3"`, "sh", tree, release, dir).CombinedOutput(); err != nil {
			return fmt.Errorf("unpack the release %s: %w\n%s", release, err, out)
		}
		return build(dir, dir, false)
	})
}
