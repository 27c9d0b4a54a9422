package main

import (
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/test/attunetest"
)

// unreadPipe returns a pipe whose reader has ended, or a full one whose reader does not read.
func unreadPipe(t *testing.T, hasEnded bool) *os.File {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		reader.Close()
		writer.Close()
	})
	if hasEnded {
		reader.Close()
		return writer
	}
	size, err := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := writer.Write(make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	return writer
}

var droppedLines = regexp.MustCompile(`(?m)^attune_log_dropped_total\S* [1-9]`)

func TestServesWithoutAReaderOfItsLog(t *testing.T) {
	t.Parallel()
	for name, hasEnded := range map[string]bool{"ended": true, "stalled": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			start := func(args ...string) *proxyProcess {
				p := newProxyProcess(t)
				p.cmd = exec.Command(attune, append(args, "--listen", p.listen, "--admin", p.admin)...)
				p.cmd.Stderr = unreadPipe(t, hasEnded)
				if err := p.cmd.Start(); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() {
					_ = p.cmd.Process.Kill() // it may have ended
					_ = p.cmd.Wait()
				})
				p.await("/readyz", "ready")
				return p
			}
			controller := start("serve", "--op-timeout", opTimeout)
			proxy := start("proxy", controller.listen)
			proxy.reload("ok", 1)
			client := dial(t, "tcp", proxy.listen)
			client.send("get k\r\n")
			client.expect("END\r\n")
			for _, p := range []*proxyProcess{proxy, controller} {
				if hasEnded {
					attunetest.Eventually(t, "dropped lines are counted", func() bool {
						return droppedLines.MatchString((&process{admin: p.admin}).get(t, "/metrics"))
					})
				}
				p.signal(syscall.SIGTERM)
				if err := p.cmd.Wait(); err != nil {
					t.Errorf("%s: %v", p.cmd.Args[1], err)
				}
			}
		})
	}
}
