//go:build unix

package main

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// releasedData is the format of expected.json, see testdata/released/README.md.
type releasedData struct {
	Archives map[string]struct {
		Snapshot    string
		Controllers []struct {
			Name  string
			Flags []string
		}
		Keyspaces []releasedKeyspace
	}
	Items []releasedItem
}

// releasedKeyspace is a row of the response to /keyspaces, and its further options in the setting.
type releasedKeyspace struct {
	Prefix, Level, Backend   string
	Shards, Replicas, Memory int
	Options                  []string
}

type releasedItem struct {
	Key, Key64, Value, Value64, SHA256 string
	Base64, Exists, TTL, Stale         bool
	Flags, Length                      int
}

// TestReleasedDataOpensWhole opens data directories and snapshots of earlier releases. They
// were written on other machines, and so under other boots.
func TestReleasedDataOpensWhole(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/released/*/expected.json")
	if err != nil || len(files) == 0 {
		t.Fatal("no release", err)
	}
	for _, file := range files {
		openReleased(t, filepath.Dir(file))
	}
}

// The script that makes the archives of a release works with this one.
func TestReleasedDataCanBeMade(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	dir, port := filepath.Join(t.TempDir(), "next"), freePorts(t, 1).base
	out, err := exec.Command("python3", "testdata/released/make.py", "--port", fmt.Sprint(port), attune, dir, "causal-term").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	openReleased(t, dir)
}

// openReleased opens each archive of a release in a parallel subtest.
func openReleased(t *testing.T, dir string) {
	raw, err := os.ReadFile(filepath.Join(dir, "expected.json"))
	if err != nil {
		t.Fatal(err)
	}
	var r releasedData
	if err := json.Unmarshal(raw, &r); err != nil {
		t.Fatal(err)
	}
	for name, archive := range r.Archives {
		t.Run(filepath.Base(dir)+"/"+name, func(t *testing.T) {
			t.Parallel()
			data := t.TempDir()
			if err := unpack(filepath.Join(dir, name+".tar.gz"), data); err != nil {
				t.Fatal(err)
			}
			nodes := make([]*process, len(archive.Controllers))
			var gossip []string
			for range nodes {
				gossip = append(gossip, attunetest.FreeAddr(t))
			}
			var started sync.WaitGroup
			for i, c := range archive.Controllers {
				args := []string{"--name", c.Name, "--peer", "127.0.0.1:0", "--gossip", gossip[i], "--op-timeout", opTimeout}
				if len(nodes) > 1 {
					args = append(args, "--expect", fmt.Sprint(len(nodes)), "--join", strings.Join(gossip, ","))
				}
				for _, flag := range c.Flags {
					args = append(args, strings.ReplaceAll(flag, "{dir}", data))
				}
				started.Go(func() { nodes[i] = startServe(t, args...) })
			}
			started.Wait()
			if slices.Contains(nodes, nil) {
				t.FailNow()
			}
			if archive.Snapshot != "" {
				out, errs, code := run(t, "", "snapshot", "restore", filepath.Join(data, archive.Snapshot), "--server", nodes[0].addr)
				if code != 0 {
					t.Fatalf("restore: exit %d, %s%s", code, out, errs)
				}
			}
			for i, p := range nodes {
				compareReleased(t, archive.Controllers[i].Name, p.addr, r.Items, archive.Snapshot != "")
				if archive.Keyspaces != nil {
					compareKeyspaces(t, p, archive.Keyspaces)
				}
			}
		})
	}
}

// compareKeyspaces compares the table of keyspaces. It may have options that the release did not have.
func compareKeyspaces(t *testing.T, p *process, want []releasedKeyspace) {
	t.Helper()
	var table struct {
		All     []releasedKeyspace
		Setting string
	}
	if err := json.Unmarshal([]byte(p.get(t, "/keyspaces")), &table); err != nil {
		t.Fatal(err)
	}
	if len(table.All) != len(want) {
		t.Errorf("%d keyspaces, want %d", len(table.All), len(want))
	}
	options := make(map[string][]string)
	for entry := range strings.SplitSeq(table.Setting, ", ") {
		prefix, rest, _ := strings.Cut(entry, " ")
		options[strings.Trim(prefix, `"`)] = strings.Fields(rest)
	}
	for _, k := range want {
		for _, option := range k.Options {
			if !slices.Contains(options[k.Prefix], option) {
				t.Errorf("keyspace %q lacks %s", k.Prefix, option)
			}
		}
		k.Options = nil
		if !slices.ContainsFunc(table.All, func(have releasedKeyspace) bool { return reflect.DeepEqual(have, k) }) {
			t.Errorf("keyspace %+v is not among %+v", k, table.All)
		}
	}
}

// compareReleased reads every item.
func compareReleased(t *testing.T, name, addr string, items []releasedItem, restored bool) {
	t.Helper()
	c := dial(t, "tcp", addr)
	in := bufio.NewReader(c)
	for _, it := range items {
		key, ask := it.Key, it.Key
		if it.Key64 != "" {
			raw, err := base64.StdEncoding.DecodeString(it.Key64)
			if err != nil {
				t.Fatal(err)
			}
			key, ask = string(raw), string(raw)
		}
		if it.Base64 {
			ask = it.Key64 + " b"
		}
		c.send("mg " + ask + " v f t\r\n")
		line, err := in.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		want := "EN"
		if it.Exists && !(restored && it.Stale) { // a restore skips invalidated items
			ttl := "t-1"
			if it.TTL {
				ttl = "t"
			}
			want = fmt.Sprintf("VA %d f%d %s", it.Length, it.Flags, ttl)
		}
		line = strings.TrimSuffix(line, "\r\n")
		if !strings.HasPrefix(line, want) || (it.TTL && strings.HasPrefix(line, want+"-1")) || (it.Stale && !restored && !strings.Contains(line, " X")) {
			t.Errorf("%s: %.40q is %q, want %q", name, key, line, want)
		}
		if !strings.HasPrefix(line, "VA ") {
			continue
		}
		var size int
		if _, err := fmt.Sscanf(line, "VA %d", &size); err != nil {
			t.Fatal(err)
		}
		value := make([]byte, size+2)
		if _, err := io.ReadFull(in, value); err != nil {
			t.Fatal(err)
		}
		if !it.has(value[:size]) {
			t.Errorf("%s: %.40q has another value: %.40q", name, key, value)
		}
	}
}

func (it *releasedItem) has(value []byte) bool {
	switch {
	case it.SHA256 != "":
		sum := sha256.Sum256(value)
		return hex.EncodeToString(sum[:]) == it.SHA256
	case it.Value64 != "":
		want, err := base64.StdEncoding.DecodeString(it.Value64)
		return err == nil && bytes.Equal(value, want)
	}
	return string(value) == it.Value
}

// unpack extracts an archive into dir.
func unpack(archive, dir string) error {
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	for in := tar.NewReader(z); ; {
		h, err := in.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		to := filepath.Join(dir, filepath.FromSlash(h.Name))
		switch {
		case !filepath.IsLocal(h.Name):
			return fmt.Errorf("%s does not belong there", h.Name)
		case h.Typeflag == tar.TypeDir:
			err = os.MkdirAll(to, 0o700)
		default:
			var out *os.File
			err = os.MkdirAll(filepath.Dir(to), 0o700)
			if err == nil {
				out, err = os.OpenFile(to, os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o600)
			}
			if err == nil {
				_, err = io.Copy(out, in)
				err = errors.Join(err, out.Close())
			}
		}
		if err != nil {
			return err
		}
	}
}
