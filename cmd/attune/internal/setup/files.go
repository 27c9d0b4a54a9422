package setup

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/files/userinput"
)

// owner is the user and the group of a file.
type owner struct{ uid, gid int }

// thisProcess leaves a new file with the user and the group of this process.
var thisProcess = owner{-1, -1}

// modeOf returns the permissions of a file, by its path below /etc/attune. Only config.ini has no secret.
func modeOf(name string) fs.FileMode {
	if name == configFile {
		return 0o644
	}
	return 0o640
}

// readIfAny returns the content of a file, or nil if there is no such file.
func readIfAny(file string) ([]byte, error) {
	content, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}

// readSettings returns the text of a file of settings, which is empty if there is no such file.
func readSettings(file string) (settings.Text, error) {
	raw, err := readIfAny(file)
	if err != nil {
		return "", err
	}
	text, err := userinput.Text(raw)
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	return settings.Text(text), nil
}

// replaceFile writes a file as a whole, so that no reader sees a part of it, or sees it with other permissions.
func replaceFile(file string, content []byte, mode fs.FileMode, o owner) error {
	temp, err := os.CreateTemp(filepath.Dir(file), ".attune")
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())
	_, err = temp.Write(content)
	if err == nil && o != thisProcess {
		err = temp.Chown(o.uid, o.gid)
	}
	if err := errors.Join(err, temp.Chmod(mode), temp.Sync(), temp.Close()); err != nil {
		return err
	}
	return os.Rename(temp.Name(), file)
}

// change writes files below /etc/attune, and can take that back.
type change struct {
	dir   string
	owner owner // of the files that it writes
	undos []func() error
}

// write gives a file its content. An existing config.ini keeps its permissions, as an operator may have put a secret there.
func (c *change) write(name string, content []byte) error {
	file := filepath.Join(c.dir, name)
	if target, err := filepath.EvalSymlinks(file); err == nil {
		file = target
	}
	former, err := readIfAny(file)
	if err != nil {
		return err
	}
	if former == nil {
		if err := c.makeDirectory(filepath.Dir(file)); err != nil {
			return err
		}
		c.undos = append(c.undos, func() error { return os.RemoveAll(file) })
		return replaceFile(file, content, modeOf(name), c.owner)
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	c.undos = append(c.undos, func() error { return replaceFile(file, former, info.Mode().Perm(), ownerOf(info)) })
	mode := modeOf(name)
	if name == configFile {
		mode = info.Mode().Perm() | 0o040 // the service may have been its owner
	}
	return replaceFile(file, content, mode, c.owner)
}

// makeDirectory creates a directory and its parents, which the service can enter whatever the umask is.
func (c *change) makeDirectory(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := c.makeDirectory(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	c.undos = append(c.undos, func() error { return os.Remove(dir) })
	return os.Chmod(dir, 0o755)
}

// undo puts the former files back, with their owners and modes, because of an error. It returns the error for the operator.
func (c *change) undo(why error) error {
	var failed error
	for _, undo := range slices.Backward(c.undos) {
		failed = errors.Join(failed, undo())
	}
	if failed != nil {
		return fmt.Errorf("%w\nthe former files could not be put back: %w", why, failed)
	}
	return fmt.Errorf("%w\nthe files are as they were", why)
}

// shareCertificate reports whether two texts in PEM format have a block in common. While a CA is being replaced, a file has two.
func shareCertificate(a, b []byte) bool {
	for one, restOfA := pem.Decode(a); one != nil; one, restOfA = pem.Decode(restOfA) {
		for other, restOfB := pem.Decode(b); other != nil; other, restOfB = pem.Decode(restOfB) {
			if bytes.Equal(one.Bytes, other.Bytes) {
				return true
			}
		}
	}
	return false
}

// validFrom returns the time from which the first certificate of a PEM file is valid, or the zero time if it has none.
func validFrom(file []byte) time.Time {
	block, _ := pem.Decode(file)
	if block == nil {
		return time.Time{}
	}
	certificate, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return time.Time{}
	}
	return certificate.NotBefore
}
