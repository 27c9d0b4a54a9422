package main

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/test/attunetest"
)

// openTerminal returns the two ends of a pseudo-terminal.
func openTerminal(t *testing.T) (screen, terminal *os.File) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	t.Cleanup(func() { screen.Close() })
	must(unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	must(err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	return screen, terminal
}

func TestChangeThatEvictsWaitsAtATerminal(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--op-timeout", opTimeout,
		"--consistency", "linearizable", "--data-dir", t.TempDir(), "--memory-limit", "16MiB")
	run(t, "", "bench", "--server", p.addr, "--keys", "1000", "--value-size", "10000", "--conns", "1", "--ops", "1", "--warmup", "0")
	announced := func() *exec.Cmd {
		screen, terminal := openTerminal(t)
		cmd := exec.CommandContext(t.Context(), attune, "shards", "2", "--admin", p.admin)
		cmd.Stderr = terminal
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		terminal.Close() // so that the screen ends with the command
		var last string
		for lines := bufio.NewScanner(screen); lines.Scan(); {
			last = lines.Text()
			if strings.Contains(last, "Press Ctrl-C") {
				return cmd
			}
		}
		t.Fatalf("the command has ended without an announcement: %v: %s", cmd.Wait(), last)
		return nil
	}

	interrupted := announced()
	if err := interrupted.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	_ = interrupted.Wait() // the signal ends it
	if stats, _, _ := run(t, "", "cli", "--server", p.addr, "stats"); !strings.Contains(strings.Join(strings.Fields(stats), " "), " evictions 0 ") {
		t.Errorf("items were evicted in spite of Ctrl-C:\n%s", stats)
	}

	began := time.Now()
	if err := announced().Wait(); err != nil || time.Since(began) < graceTime {
		t.Errorf("without Ctrl-C the command has ended after %v: %v", time.Since(began), err)
	}
}
