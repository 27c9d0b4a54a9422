package main

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// A connection from each event loop to each server would take half of the open files.
func TestClientsAndServersLeaveFilesForTheLog(t *testing.T) {
	t.Parallel()
	const files, threads, servers, keys = 1024, 64, 8, 64
	var addrs []string
	for range servers {
		addrs = append(addrs, attunetest.StartMemcached(t).Addr)
	}
	// The servers cost no client its place, but the logs of many shards do.
	for shards, clients := range map[string]int{"1": 544, "4": 544, "32": 512} {
		t.Run("shards="+shards, func(t *testing.T) {
			limited := exec.Command("sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, files), attune)
			p := startServeBy(t, limited, "--shards", shards, "--threads", strconv.Itoa(threads), "--hot-cache", "0",
				"--data-dir", t.TempDir(), "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--op-timeout", opTimeout,
				"--backend", "memcached://"+strings.Join(addrs, ",")+"?timeout="+opTimeout)

			writer := dial(t, "tcp", p.addr)
			get, hits := "get", ""
			for key := range keys {
				writer.send(fmt.Sprintf("set k%d 0 0 1\r\nv\r\n", key))
				writer.expect("STORED\r\n")
				get += fmt.Sprintf(" k%d", key)
				hits += fmt.Sprintf("VALUE k%d 0 1\r\nv\r\n", key)
			}
			for range files / 8 {
				dial(t, "tcp", p.admin)
			}
			for n := 2; n <= clients; n++ {
				c := dial(t, "tcp", p.addr)
				if n <= 2*threads { // each loop meets each server
					c.send(get + "\r\n")
					c.expect(hits + "END\r\n")
				}
				c.send("get k0\r\n")
				c.expect("VALUE k0 0 1\r\nv\r\nEND\r\n")
				open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.Process.Pid))
				if err != nil || len(open) > files-files/16 {
					t.Fatalf("with %d clients, %d of %d files are open (%v)", n, len(open), files, err)
				}
			}
			dial(t, "tcp", p.addr).expect("ERROR Too many open connections\r\n")
		})
	}
}
