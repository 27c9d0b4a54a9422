//go:build unix

package attunetest

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"testing"
)

// killedChild runs the calling test in a separate process, and kills that once it has reported
// the address of its server.
func killedChild(t *testing.T) (addr string) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	// Files that it can no longer remove are in the directory of this test.
	cmd.Env = append(os.Environ(), "ATTUNETEST_CHILD=1", "TMPDIR="+t.TempDir())
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	_ = cmd.Process.Kill()
	_ = cmd.Wait() // killed
	if _, scan := fmt.Sscanf(line, "at %s", &addr); scan != nil {
		t.Fatalf("it says %q, %v", line, err)
	}
	return addr
}
