package faults

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// TestValkeyComesBack has the Valkey of a controller return with all that it had, with an older
// file, and empty. The first is left as it is, the second is never believed and is corrected, the
// third is filled. Values are read from it, not from memory.
func TestValkeyComesBack(t *testing.T) {
	beside(t)
	eachStoreLevel(t, func(t *testing.T, level string) {
		s := start(t, attunetest.ClusterOptions{Level: level, Valkey: true, Args: []string{"--hot-cache", "0"}})
		n := s.Nodes[1]
		valkey := func(command string) string {
			t.Helper()
			reply, err := n.Valkey.Do(command)
			if err != nil || strings.HasPrefix(reply, "-") {
				t.Fatalf("%s: %s %v", command, reply, err)
			}
			return reply
		}
		restart := func() {
			t.Helper()
			if err := n.Valkey.Kill(); err != nil {
				t.Fatal(err)
			}
			if err := n.Valkey.Start(); err != nil {
				t.Fatal(err)
			}
		}
		has := func(values map[string]string) {
			t.Helper()
			attunetest.Eventually(t, "Valkey has the newest values", func() bool {
				for key, value := range values {
					if !strings.HasSuffix(valkey("GET attune:"+key), value) {
						return false
					}
				}
				return true
			})
		}
		values := s.fill(s.Nodes[0], "k", 50)
		has(values)
		valkey("SAVE")
		fetched := s.number(n, "fill_fetched")
		restart()
		s.reads(n, values)
		attunetest.Eventually(t, "its records are checked", func() bool {
			_, err := s.attune(n, "ready", "--filled")
			return err == nil
		})
		if more := s.number(n, "fill_fetched") - fetched; more != 0 {
			t.Errorf("%d values were fetched for a server that lost none", more)
		}

		for key := range values {
			values[key] = "newer." + key
			if out := ask(s.Nodes[0], set(key, values[key])); out.Status != history.Stored {
				t.Fatalf("set %s: %v", key, out)
			}
		}
		has(values)
		restart()
		s.reads(n, values)
		has(values)

		if err := os.Remove(filepath.Join(s.Dir(), n.Name+"-valkey", "dump.rdb")); err != nil {
			t.Fatal(err)
		}
		restart()
		s.reads(n, values)
		has(values)
	}, sequential)
}
