package controller

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// filesSize is the bytes of all files under a directory.
func filesSize(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil // removed meanwhile
		}
		if info, err := d.Info(); err == nil && !d.IsDir() {
			size += info.Size()
		}
		return nil
	})
	return size
}

// incompressible is a value that takes its size on disk.
func incompressible(size int) []byte {
	value := make([]byte, size)
	rand.Read(value)
	return value
}

// storeOnDisk stores 8 MB in pebble, and stops the controller, so that all of it is in files.
func storeOnDisk(t *testing.T, cfg Config, value []byte) {
	n := start(t, cfg)
	c := dial(t, n)
	for i := range 8_000_000 / len(value) {
		c.set(fmt.Sprint("k", i), value)
	}
	if err := n.Close(context.Background()); err != nil {
		t.Fatal(err)
	}
}

func TestPebbleReturnsSpaceWithoutWrites(t *testing.T) {
	const items = 16
	value := incompressible(500_000)
	for name, remove := range map[string]func(c *client){
		"flush": func(c *client) { c.ask("flush_all\r\n", "OK\r\n") },
		"delete": func(c *client) {
			for i := range items {
				c.ask(fmt.Sprintf("delete k%d\r\n", i), "DELETED\r\n")
			}
		},
		"expiry": func(c *client) {
			for i := range items {
				c.ask(fmt.Sprintf("touch k%d 1\r\n", i), "TOUCHED\r\n")
			}
		},
	} {
		for _, level := range []consistency.Level{consistency.Eventual, consistency.Linearizable} {
			simnet.Run(t, name+"/"+level.String(), func(t *testing.T) {
				cfg, dir := clusterConfig(t, level), t.TempDir()
				cfg.Backend = "pebble://" + dir
				storeOnDisk(t, cfg, value)
				remove(dial(t, start(t, cfg)))
				attunetest.Eventually(t, "the files shrink", func() bool { return filesSize(filepath.Join(dir, "bytes")) < 1<<20 })
			})
		}
	}
}

// The log repeats more values than the queue of the backend holds, some of them deleted since.
func TestStartOnAFullDisk(t *testing.T) {
	attunetest.Slow(t)
	value := incompressible(500_000)
	for _, row := range []struct {
		level consistency.Level
		size  string
	}{{consistency.Eventual, ""}, {consistency.Linearizable, ""}, {consistency.Linearizable, "&size=4GiB"}} {
		simnet.Run(t, row.level.String()+row.size, func(t *testing.T) {
			cfg, dir := clusterConfig(t, row.level), t.TempDir()
			cfg.MemoryLimit = 32 << 20 // with a short queue, the replay pauses often
			cfg.Backend = "pebble://" + dir
			n := start(t, cfg)
			c := dial(t, n)
			for i := range 110 {
				c.set(fmt.Sprint("k", i), value)
			}
			for i := 70; i < 110; i++ {
				c.ask(fmt.Sprintf("delete k%d\r\n", i), "DELETED\r\n")
			}
			c.Close()
			if err := n.Abandon(); err != nil {
				t.Fatal(err)
			}

			cfg.Backend = full(dir) + row.size
			n = start(t, cfg)
			attunetest.Eventually(t, "the backend has all values still", func() bool { return n.replicaStats().Queued == 0 })
			c = dial(t, n)
			if !bytes.Equal(c.get("k1"), value) {
				t.Error("k1 is lost")
			}
			c.send("set k 0 0 1\r\nv\r\n")
			if got := c.line(); !strings.Contains(got, "disk is full") {
				t.Errorf("set: %q", got)
			}
			c.ask("delete k1\r\n", "DELETED\r\n")
			c.ask("flush_all\r\n", "OK\r\n")
			attunetest.Eventually(t, "the files shrink", func() bool { return filesSize(filepath.Join(dir, "bytes")) < 1<<20 })
		})
	}
}
