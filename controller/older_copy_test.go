package controller

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// TestAnOlderCopyOfADataDirectory is put back while the others go on: it lacks what its
// controller has acknowledged. The controller notices, and rejoins as a new member that has
// everything, and whose own writes reach the others.
func TestAnOlderCopyOfADataDirectory(t *testing.T) {
	for _, level := range levels(consistency.Sequential, consistency.Causal) {
		simnet.Run(t, level.String(), func(t *testing.T) {
			var back Config
			nodes := startThree(t, level, func(i int, cfg *Config) {
				cfg.DataDir = filepath.Join(t.TempDir(), "data")
				if i == 2 {
					back = *cfg
				}
			})
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			// life has n3 run and write once more.
			life := func(key string) {
				t.Helper()
				c := dial(t, nodes[2])
				for i := range 20 {
					c.set(fmt.Sprint(key, i), []byte(key))
				}
				must(nodes[2].Close(context.Background()))
				nodes[2] = nil
			}
			reopen := func() (err error) {
				nodes[2], err = openAgain(t, back)
				return err
			}
			life("first")
			older := filepath.Join(t.TempDir(), "copy")
			must(os.CopyFS(older, os.DirFS(back.DataDir)))
			must(reopen())
			life("second")
			must(os.RemoveAll(back.DataDir))
			must(os.Rename(older, back.DataDir))
			err := reopen()
			if err == nil {
				select {
				case err = <-nodes[2].Fatal():
				case <-time.After(patience):
				}
				nodes[2].Close(context.Background())
			}
			if err == nil || !strings.Contains(err.Error(), "older copy") {
				t.Fatal("it has not noticed:", err)
			}
			must(reopen())
			c := dial(t, nodes[2])
			for _, key := range []string{"first0", "second19"} {
				attunetest.Eventually(t, key+" is there", func() bool { return c.get(key) != nil })
			}
			c.set("third", []byte("3"))
			other := dial(t, nodes[0])
			attunetest.Eventually(t, "its writes reach the others", func() bool { return other.get("third") != nil })
		})
	}
}
