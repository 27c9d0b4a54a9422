package controller

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/tests/simnet"
	"github.com/attunekv/attune/kvadapter"
)

// With a damaged data directory, a controller alone serves all writes before the damage. It keeps
// the damaged files, from which later writes can be saved. Of a damaged state it serves the intact
// parts.
func TestAControllerAloneKeepsUndamagedItems(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Causal} {
		for _, backend := range []string{"embedded", "pebble"} {
			simnet.Run(t, fmt.Sprint(level, " ", backend), func(t *testing.T) {
				cfg := clusterConfig(t, level)
				cfg.DataDir = filepath.Join(t.TempDir(), "state")
				if backend == "pebble" {
					cfg.Backend = "pebble://" + t.TempDir()
				}
				aloneKeepsUndamagedItems(t, cfg)
			})
		}
	}
}

func aloneKeepsUndamagedItems(t *testing.T, cfg Config) {
	const keys = 100
	value := func(i int) string { return fmt.Sprintf("v%04000d", i) }
	serve := func(use func(c *client)) {
		t.Helper()
		n, err := openAgain(t, cfg)
		if err != nil {
			t.Fatal(err)
		}
		use(dial(t, n))
		if err := n.Close(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	serve(func(c *client) {
		for i := range keys {
			c.set(fmt.Sprint("k", i), []byte(value(i)))
		}
	})
	damage := func(dir, name string, damage func(b []byte) []byte) {
		t.Helper()
		names, err := filepath.Glob(filepath.Join(dir, name))
		if err != nil || len(names) == 0 {
			t.Fatal(names, err)
		}
		newest := names[len(names)-1]
		b, err := os.ReadFile(newest)
		if err == nil {
			err = os.WriteFile(newest, damage(b), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	flip := func(b []byte) []byte { b[len(b)/2] ^= 1; return b }
	damage(cfg.DataDir, "identity", func(b []byte) []byte { return b[:20] })
	damage(cfg.DataDir, "log-*", flip)
	there := 0
	for life := range 2 { // the second time as any other directory, with one more item
		serve(func(c *client) {
			for there = 0; there < keys; there++ {
				c.send(fmt.Sprintf("mg k%d v\r\n", there))
				if line := c.line(); line == "EN" {
					break
				}
				if got := c.line(); got != value(there) {
					t.Errorf("k%d is %.20q", there, got)
				}
			}
			if there < 20 || there > 80 {
				t.Errorf("%d keys are there, and the damage is in the middle of %d", there, keys)
			}
			c.send("stats\r\n")
			for line := c.line(); line != "END"; line = c.line() {
				if n, ok := strings.CutPrefix(line, "STAT curr_items "); ok && n != fmt.Sprint(there+life) {
					t.Errorf("%s items are counted, %d are there", n, there+life)
				}
			}
			c.set("new", []byte("value"))
		})
	}
	aside, err := filepath.Glob(filepath.Join(cfg.DataDir, "corrupt-*"))
	if err != nil || len(aside) != 1 {
		t.Fatalf("set aside: %v, %v", aside, err)
	}
	var file bytes.Buffer
	var damages []string
	err = Salvage(t.Context(), aside[0], "", "test", &file, func(d []string) { damages = d })
	if err != nil || len(damages) < 2 {
		t.Fatal(damages, err)
	}
	items, _, err := readSnapshot(&file)
	if err != nil || len(items) < keys-1 {
		t.Errorf("%d of %d items can be read of the damaged files, %v", len(items), keys, err)
	}

	// The log has only what was written since; the values before that are in the backend alone.
	if dir, _ := kvadapter.PebbleDir(cfg.Backend); dir != "" {
		serve(func(c *client) {
			c.send("delete k0\r\n")
			if line := c.line(); line != "DELETED" {
				t.Error(line)
			}
			c.set("k1", []byte("newer"))
		})
		damage(filepath.Join(dir, "bytes"), "MANIFEST-*", flip)
		for range 2 {
			serve(func(c *client) {
				for i := range there {
					want := value(i)
					c.send(fmt.Sprintf("mg k%d v\r\n", i))
					switch line := c.line(); {
					case line == "EN" && i == 0:
						continue
					case line == "EN" || i == 0:
						t.Errorf("k%d without a list of the backend's files: %s", i, line)
						continue
					case i == 1:
						want = "newer"
					}
					if got := c.line(); got != want {
						t.Errorf("k%d is %.20q", i, got)
					}
				}
			})
		}
		file.Reset()
		if err := Salvage(t.Context(), cfg.DataDir, cfg.Backend, "test", &file, func(d []string) { damages = d }); err != nil || len(damages) > 0 {
			t.Fatal(damages, err)
		}
		items, _, err := readSnapshot(&file)
		if err != nil || len(items) != there { // one is new, and one deleted
			t.Errorf("%d of %d items can be read of the directory, %v", len(items), there, err)
		}
		serve(func(c *client) {
			c.set("k0", []byte(value(0)))
			c.set("k1", []byte(value(1)))
		})
	}

	damage(cfg.DataDir, "state-*", flip)
	serve(func(c *client) {
		all := map[string]string{"new": "value"}
		for i := range there {
			all[fmt.Sprint("k", i)] = value(i)
		}
		left := 0
		for key, want := range all {
			c.send("mg " + key + " v\r\n")
			if c.line() == "EN" {
				continue
			}
			left++
			if c.line() != want {
				t.Errorf("%s is another", key)
			}
		}
		// With pebble the damaged part may have only entries that the log has, too.
		if dir, _ := kvadapter.PebbleDir(cfg.Backend); (dir == "" && left == len(all)) || left < len(all)/4 {
			t.Errorf("%d of %d items are there, and a part of the state is damaged", left, len(all))
		}
	})
}
