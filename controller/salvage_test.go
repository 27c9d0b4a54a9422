package controller

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/simnet"
)

// With a damaged log or state, a controller alone starts empty, and keeps the files, from which the intact items can be
// saved. Damage to the files of its backend costs only the values there.
func TestAControllerAloneKeepsItsDamagedFiles(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Causal} {
		for _, backend := range []string{"embedded", "pebble"} {
			simnet.Run(t, fmt.Sprint(level, " ", backend), func(t *testing.T) {
				cfg := clusterConfig(t, level)
				cfg.DataDir = filepath.Join(t.TempDir(), "state")
				if backend == "pebble" {
					cfg.Backend = "pebble://" + t.TempDir()
				}
				aloneKeepsDamagedFiles(t, cfg)
			})
		}
	}
}

func aloneKeepsDamagedFiles(t *testing.T, cfg Config) {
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
	fill := func(c *client) {
		for i := range keys {
			c.set(fmt.Sprint("k", i), []byte(value(i)))
		}
	}
	isEmpty := func(c *client) {
		for i := range keys {
			c.ask(fmt.Sprintf("mg k%d v\r\n", i), "EN\r\n")
		}
		if n := c.stats("")["curr_items"]; n != "0" {
			t.Errorf("%s items are counted", n)
		}
	}
	serve(fill)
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
	serve(isEmpty)
	serve(isEmpty) // as with any other directory
	serve(fill)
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
				for i := range keys {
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
		if err != nil || len(items) != keys-1 { // one is deleted
			t.Errorf("%d of %d items can be read of the directory, %v", len(items), keys-1, err)
		}
	}

	if cfg.Level == consistency.Linearizable { // a short journal has no state yet
		damage(cfg.DataDir, "state-*", flip)
		serve(isEmpty)
	}
}
