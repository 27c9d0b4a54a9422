package filewatch

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// TestChanges checks two files manually, as the ticker would.
func TestChanges(t *testing.T) {
	dir := t.TempDir()
	a, b := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	write := func(path, text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(a, "1")
	write(b, "1")
	var used string
	mismatch := errors.New("mismatch")
	f := &Files{poller: poller{paths: []string{a, b}}, load: func(raw [][]byte) error {
		if !bytes.Equal(raw[0], raw[1]) {
			return mismatch
		}
		used = string(raw[0])
		return nil
	}}
	expect := func(what string, wantChanged bool, wantErr error, wantUsed string) {
		t.Helper()
		if changed, err := f.check(); changed != wantChanged || !errors.Is(err, wantErr) || used != wantUsed {
			t.Errorf("%s: changed %v, error %v, in use %q; want %v, %v, %q", what, changed, err, used, wantChanged, wantErr, wantUsed)
		}
	}
	if err := f.Reload(); err != nil {
		t.Fatal(err)
	}
	expect("nothing has changed", false, nil, "1")
	write(a, "2")
	expect("one file is new", false, nil, "1")
	write(b, "2")
	expect("the other, too", false, nil, "1")
	expect("both are as they were", true, nil, "2")
	expect("loaded once", false, nil, "2")
	write(b, "3")
	expect("a change", false, nil, "2")
	expect("which makes no sense", true, mismatch, "2")
	if !errors.Is(f.Err(), mismatch) {
		t.Errorf("Err() = %v", f.Err())
	}
	expect("reported once", false, nil, "2")
	os.Remove(a)
	expect("a file is missing", false, nil, "2")
	expect("and stays so", true, os.ErrNotExist, "2")
	write(a, "3")
	if err := f.Reload(); err != nil || used != "3" || f.Err() != nil {
		t.Errorf("Reload() = %v, in use %q, Err() = %v", err, used, f.Err())
	}
}

func TestOpenTellsTheFirstError(t *testing.T) {
	if f, err := Open(nil, nil, filepath.Join(t.TempDir(), "none")); !errors.Is(err, os.ErrNotExist) || f != nil {
		t.Errorf("Open() = %v, %v", f, err)
	}
}

func TestChangeIsReadWithinTwoSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "a")
		if err := os.WriteFile(path, []byte("1"), 0o600); err != nil {
			t.Fatal(err)
		}
		reported := make(chan error, 1)
		used := make(chan string, 2)
		f, err := Open(func(raw [][]byte) error { used <- string(raw[0]); return nil }, func(err error) { reported <- err }, path)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := os.WriteFile(path, []byte("2"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if len(reported) == 0 {
			t.Fatal("the change was not read")
		}
		if err := <-reported; err != nil || <-used != "1" || <-used != "2" {
			t.Errorf("reported %v", err)
		}
	})
}
