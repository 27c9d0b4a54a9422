// Package disktest checks that after any crash or damage a data directory is either
// recovered intact or has no identity.
package disktest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
)

// T is of a test, or of a check within it.
type T interface {
	Helper()
	Fatal(...any)
}

// NoIdentity is the view of a log without identity.
const NoIdentity = "no identity"

// Memory adapts one kind of log to the checks.
type Memory[M any] struct {
	Open func(t T, dir string, s disk.Sync) M
	Log  func(m M) *disk.Log
	View func(t T, m M) string // its contents, or NoIdentity
	Add  func(m M) error       // appends a record
}

// Kill closes l like a crash: nothing is written.
func Kill(t T, l *disk.Log) {
	t.Helper()
	dead := errors.New("dead")
	l.Hook = func(op, name string) error { return dead }
	if err := l.Close(); err != nil && !errors.Is(err, dead) {
		t.Fatal(err)
	}
}

// AppendRaw appends a record with any payload, as a version with a fault could.
func AppendRaw(l *disk.Log, typ byte, payload []byte) error {
	return l.Append(typ, func(b []byte, end uint64) ([]byte, uint64) {
		b = append(b, payload...)
		return b, end + uint64(len(b))
	})
}

// Reopened is the view of what another process would find in dir.
func (k Memory[M]) Reopened(t T, dir string, s disk.Sync) string {
	t.Helper()
	m := k.Open(t, dir, s)
	v := k.View(t, m)
	Kill(t, k.Log(m))
	return v
}

// TempDir is in memory, if it can be: these tests sync thousands of times, and what
// a disk does then is not what they are about.
func TempDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "attune")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// NewDir is a directory that is not there yet.
func NewDir(t testing.TB) string { return filepath.Join(TempDir(t), "d") }

// CopyDir is a directory like from.
func CopyDir(t testing.TB, from string) string {
	t.Helper()
	to := NewDir(t)
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	return to
}

// Named are the paths of the files whose names begin with prefix, ascending.
func Named(t testing.TB, dir, prefix string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, prefix+"*"))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// Newest is the path of the last of them.
func Newest(t testing.TB, dir, prefix string) string {
	t.Helper()
	names := Named(t, dir, prefix)
	if len(names) == 0 {
		t.Fatal("no file is named", prefix)
	}
	return names[len(names)-1]
}

// Starts are the offsets of the records in a file, and its end.
func Starts(t testing.TB, path string) []int {
	t.Helper()
	b := read(t, path)
	var at []int
	for i := 0; i < len(b); i += disk.HeadLen + int(binary.LittleEndian.Uint32(b[i:])) {
		at = append(at, i)
	}
	return append(at, len(b))
}

// CutLast takes the last record off a file.
func CutLast(t testing.TB, path string) {
	t.Helper()
	at := Starts(t, path)
	if err := os.Truncate(path, int64(at[len(at)-2])); err != nil {
		t.Fatal(err)
	}
}

func read(t testing.TB, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func write(t testing.TB, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// files are the paths of all files that a log is read from.
func files(t testing.TB, dir string) []string {
	t.Helper()
	return append(append([]string{filepath.Join(dir, "identity")}, Named(t, dir, "log-")...), Named(t, dir, "state-")...)
}

// TornWrite truncates the newest segment at every offset: an interrupted write, or
// segment creation, must be atomic. Views are those before each of its records but the
// head, and at its end.
func (k Memory[M]) TornWrite(t *testing.T, dir string, s disk.Sync, views []string) {
	t.Helper()
	name := Newest(t, dir, "log-")
	whole, at := read(t, name), Starts(t, name)
	if len(at) != len(views)+1 {
		t.Fatal(at, views)
	}
	for size := len(whole); size >= 0; size-- {
		for _, zeros := range []int{0, 40} {
			if zeros > 0 && s == disk.OS {
				continue // while the machine runs, nothing but a write makes a file longer
			}
			cut := append(bytes.Clone(whole[:size]), make([]byte, zeros)...)
			write(t, name, cut)
			n := 0 // whole records; zeros may be what was cut off
			for n+2 < len(at) && bytes.HasPrefix(cut, whole[:at[n+2]]) {
				n++
			}
			if got := k.Reopened(t, dir, s); got != views[n] {
				t.Fatalf("%v: cut at %d of %d, %d zeros:\n%s\nwant\n%s", s, size, len(whole), zeros, got, views[n])
			}
			// And it is appended to where it ends.
			m := k.Open(t, dir, s)
			if err := k.Add(m); err != nil {
				t.Fatal(err)
			}
			want := k.View(t, m)
			Kill(t, k.Log(m))
			if got := k.Reopened(t, dir, s); got != want || got == views[n] {
				t.Fatalf("%v: appended after a cut at %d:\n%s\nwant\n%s", s, size, got, want)
			}
			// For the next round, as it was.
			_ = os.Remove(Newest(t, dir, "log-"))
			write(t, name, whole)
		}
	}
}

// Damage corrupts every byte, and truncates files at every offset: all of it must be
// detected, and no data invented. The one exception, with Always in a directory that was
// not closed, is the last write, which looks torn; before is the view without it.
func (k Memory[M]) Damage(t *testing.T, dir string, s disk.Sync, closed bool, before string) {
	t.Helper()
	last := Newest(t, dir, "log-")
	at := Starts(t, last)
	identity := filepath.Join(dir, "identity")
	manifest := read(t, identity)
	names := files(t, dir)
	excused := 0
	for _, name := range names {
		if closed && name != last {
			continue // closing affects only the last segment
		}
		whole := read(t, name)
		for i := range 2 * len(whole) {
			damaged := bytes.Clone(whole)
			if i < len(whole) {
				damaged[i] ^= []byte{1 << (i / 2 % 8), 0xff}[i%2]
			} else {
				damaged = damaged[:i-len(whole)]
				if name == last && !closed {
					continue // that is a torn write
				}
			}
			write(t, name, damaged)
			got := k.Reopened(t, dir, s)
			switch {
			case got == NoIdentity:
				aside := slices.DeleteFunc(Named(t, dir, "corrupt-*/"), func(name string) bool {
					return strings.HasSuffix(name, "-copy") // of the identity: only for salvage
				})
				if len(aside) != len(names) {
					t.Fatalf("%v: damage at %d of %s: moved aside are %v", s, i, name, aside)
				}
				for _, was := range aside {
					if err := os.Rename(was, filepath.Join(dir, filepath.Base(was))); err != nil {
						t.Fatal(err)
					}
				}
				for _, left := range Named(t, dir, "corrupt-") {
					if err := os.RemoveAll(left); err != nil {
						t.Fatal(err)
					}
				}
			case s == disk.Always && !closed && name == last && i >= at[len(at)-2] && got == before:
				excused++
			default:
				t.Fatalf("%v: damage at %d of %s: %s", s, i, name, got)
			}
			write(t, identity, manifest)
			write(t, name, whole)
		}
	}
	if s == disk.Always && !closed && excused == 0 {
		t.Error("damage to the last write is not taken for a torn one")
	}
}

// MissingFiles removes each file in turn. That must be detected, except for the newest
// segment of an unclosed log, which then just ends earlier.
func (k Memory[M]) MissingFiles(t *testing.T, dir string, s disk.Sync, closed bool) {
	t.Helper()
	for _, name := range files(t, dir) {
		if !closed && name == Newest(t, dir, "log-") {
			continue
		}
		clone := CopyDir(t, dir)
		_ = os.Remove(filepath.Join(clone, filepath.Base(name)))
		if got := k.Reopened(t, clone, s); got != NoIdentity {
			t.Errorf("%v, closed %v, without %s: %s", s, closed, filepath.Base(name), got)
		}
	}
}

// Golden reads testdata/name, which an earlier version wrote, and compares with its
// recorded view.
func (k Memory[M]) Golden(t *testing.T, name string, s disk.Sync) {
	t.Helper()
	path := filepath.Join("testdata", name)
	want := string(read(t, path+".txt"))
	if got := k.Reopened(t, CopyDir(t, path), s) + "\n"; got != want {
		t.Errorf("%s is read as\n%sand was\n%s", name, got, want)
	}
}
