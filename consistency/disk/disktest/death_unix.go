//go:build unix

package disktest

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
)

// Step is an atomic change on disk; with NoIdentity, an interruption may also leave no
// identity.
type Step[M any] struct {
	Name       string
	NoIdentity bool
	Do         func(m M) error
}

// Death runs the steps, crashing the process before each change of the directory in
// turn, and with Always the machine, too. The directory must then be as before the
// interrupted step, or after it. It returns the views of an empty directory, and after
// each step.
func (k Memory[M]) Death(t *testing.T, s disk.Sync, story []Step[M]) (views []string) {
	t.Helper()
	dir := NewDir(t)
	m := k.Open(t, dir, s)
	views = []string{NoIdentity}
	changes := 0
	k.Log(m).Hook = func(op, name string) error { changes++; return nil }
	for _, st := range story {
		if err := st.Do(m); err != nil {
			t.Fatal(st.Name, err)
		}
		views = append(views, k.Reopened(t, CopyDir(t, dir), s))
	}
	Kill(t, k.Log(m))
	t.Logf("%v: %d changes", s, changes)
	for c := range changes {
		dir := NewDir(t)
		m := k.Open(t, dir, s)
		p := newPower(t, dir)
		n := 0
		k.Log(m).Hook = func(op, name string) error {
			p.see(op, name)
			n++
			if n > c {
				p.last.op = ""
				return errors.New("dead")
			}
			return nil
		}
		i := 0
		for ; i < len(story) && story[i].Do(m) == nil; i++ {
		}
		if i == len(story) {
			t.Fatal("the process did not die at change", c)
		}
		images := map[string]string{"as it is": dir}
		if s == disk.Always {
			maps.Copy(images, p.images(t))
		}
		Kill(t, k.Log(m))
		for what, image := range images {
			got := k.Reopened(t, image, s)
			if got != views[i] && got != views[i+1] && !(story[i].NoIdentity && got == NoIdentity) {
				t.Fatalf("%v: died in step %q at change %d; %s:\n%.500s\nwant\n%.500s\nor\n%.500s", s, story[i].Name, c, what, got, views[i], views[i+1])
			}
			if again := k.Reopened(t, image, s); again != got {
				t.Fatalf("%v: died in step %q at change %d; %s: opened again it is\n%.500s\nand was\n%.500s", s, story[i].Name, c, what, again, got)
			}
		}
	}
	return views
}

// power tracks what survives a power loss: the contents of files at their last sync, and
// the names at the directory's.
type power struct {
	dir    string
	last   struct{ op, name string }
	synced map[uint64][]byte // by inode
	names  map[string]uint64
	held   []*os.File // kept open, so that no inode is reused
}

func newPower(t *testing.T, dir string) *power {
	p := &power{dir: dir, synced: map[uint64][]byte{}, names: map[string]uint64{}}
	t.Cleanup(func() {
		for _, f := range p.held {
			_ = f.Close()
		}
	})
	return p
}

// see is called before each change; the previous one is then complete.
func (p *power) see(op, name string) {
	switch path := filepath.Join(p.dir, p.last.name); p.last.op {
	case "create":
		if f, err := os.Open(path); err == nil {
			p.held = append(p.held, f)
		}
	case "sync":
		p.synced[inode(path)], _ = os.ReadFile(path)
	case "syncdir":
		p.names = p.current()
	}
	p.last.op, p.last.name = op, name
}

func (p *power) current() map[string]uint64 {
	names := map[string]uint64{}
	entries, _ := os.ReadDir(p.dir)
	for _, e := range entries {
		if e.Name() != "lock" {
			names[e.Name()] = inode(filepath.Join(p.dir, e.Name()))
		}
	}
	return names
}

func inode(path string) uint64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Sys().(*syscall.Stat_t).Ino
}

// images are the different directories that a loss of power could leave.
func (p *power) images(t *testing.T) map[string]string {
	now := p.current()
	union := maps.Clone(now)
	maps.Copy(union, p.names)
	lengths := map[uint64]int64{}
	for name, ino := range now {
		if info, err := os.Stat(filepath.Join(p.dir, name)); err == nil {
			lengths[ino] = info.Size()
		}
	}
	images := map[string]string{}
	var seen []map[string][]byte
	add := func(what string, names map[string]uint64, zeros bool) {
		files := map[string][]byte{}
		for name, ino := range names {
			b := p.synced[ino]
			if more := lengths[ino] - int64(len(b)); zeros && more > 0 {
				b = append(b[:len(b):len(b)], make([]byte, more)...)
			}
			files[name] = b
		}
		if slices.ContainsFunc(seen, func(other map[string][]byte) bool { return maps.EqualFunc(files, other, bytes.Equal) }) {
			return
		}
		seen, images[what] = append(seen, files), TempDir(t)
		for name, b := range files {
			write(t, filepath.Join(images[what], name), b)
		}
	}
	add("only what was synced", p.names, false)
	add("names were not synced, and are", now, false)
	add("lengths were not synced, and are", now, true)
	add("what was removed is back", union, false)
	for name := range p.names {
		if now[name] == 0 {
			but := maps.Clone(union)
			delete(but, name)
			add("what was removed is back but "+name, but, false)
		}
	}
	return images
}
