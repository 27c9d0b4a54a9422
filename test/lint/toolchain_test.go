package lint

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakeGo knows some releases, and its tests end with a status. It prints its other commands.
const fakeGo = `#!/bin/sh
case $1 in
list) echo '[%s]' ;;
test) exit %d ;;
*) echo "ran $*" ;;
esac
`

func TestNewerGoBuildsOnlyIfPebblePasses(t *testing.T) {
	t.Chdir(root)
	if _, err := exec.LookPath("make"); err != nil {
		t.Skip("needs make")
	}
	for _, c := range []struct {
		releases       string
		testStatus     int
		builds, tagged bool
	}{
		{"go1.26 go1.27", 1, true, false},
		{"go1.27 go1.28", 0, true, true},
		{"go1.27 go1.28", 1, false, false},
	} {
		bin := t.TempDir()
		if err := os.WriteFile(filepath.Join(bin, "go"), fmt.Appendf(nil, fakeGo, c.releases, c.testStatus), 0o700); err != nil {
			t.Fatal(err)
		}
		build := exec.Command("make", "-s", "build")
		build.Env = append(os.Environ(), "MAKEFLAGS=", "PATH="+bin+":"+os.Getenv("PATH"))
		out, err := build.CombinedOutput()
		built, tagged := strings.Contains(string(out), "ran build"), strings.Contains(string(out), "-tags=untested_go_version")
		if built != c.builds || tagged != c.tagged || (err == nil) != c.builds {
			t.Errorf("%+v: %v:\n%s", c, err, out)
		}
	}
}
