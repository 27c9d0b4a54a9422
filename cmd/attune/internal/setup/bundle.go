package setup

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
)

// The files of a bundle, by their paths below /etc/attune. In the directory of attune init, they have only their base names.
const (
	configFile   = "config.ini"
	caFile       = "certs/ca.crt"
	tokenFile    = "certs/token"
	passwordFile = "certs/password"
	usersFile    = "certs/users"
)

// sharedSecrets are the same on all machines. Operators may replace them there.
var sharedSecrets = []string{caFile, "certs/gossip.key", tokenFile, passwordFile, usersFile}

// bundle is the content of the tar for one machine.
type bundle struct {
	host  string
	files map[string][]byte
}

// certificateFile returns the path of the certificate of the machine.
func (b *bundle) certificateFile() string { return "certs/" + b.host + ".crt" }

// certificateFiles returns the paths of the key and the certificate of the machine.
func (b *bundle) certificateFiles() []string {
	return []string{"certs/" + b.host + ".key", b.certificateFile()}
}

// paths returns those of all files that b must have.
func (b *bundle) paths() []string {
	return slices.Concat([]string{configFile}, sharedSecrets, b.certificateFiles())
}

// pack returns b as a tar, with the owners and modes that the files need.
func (b *bundle) pack() ([]byte, error) {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, name := range b.paths() {
		h := &tar.Header{Name: name, Size: int64(len(b.files[name])), Mode: int64(modeOf(name)), Uname: "root", Gname: serviceGroup, ModTime: time.Now()}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(b.files[name]); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return packed.Bytes(), err
}

func isTar(input []byte) bool {
	const magicAt = 257
	return len(input) > magicAt && bytes.HasPrefix(input[magicAt:], []byte("ustar"))
}

// unpack reads a result of pack. It refuses a tar with any other file, so no path leads out of /etc/attune.
func unpack(packed []byte) (*bundle, error) {
	b, r := &bundle{files: make(map[string][]byte)}, tar.NewReader(bytes.NewReader(packed))
	for left := int64(len(packed)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("the tar is damaged: %w", err)
		}
		left -= h.Size // a sparse file can be larger than its tar
		if h.Typeflag != tar.TypeReg || h.Size == 0 || left < 0 {
			return nil, fmt.Errorf("the tar is not from attune init: %q is empty, or no regular file", h.Name)
		}
		b.files[h.Name], err = io.ReadAll(r)
		if err != nil {
			return nil, fmt.Errorf("the tar is damaged: %w", err)
		}
		if host, isCertificate := strings.CutSuffix(path.Base(h.Name), ".crt"); isCertificate && h.Name != caFile {
			b.host = host
		}
	}
	if have := slices.Sorted(maps.Keys(b.files)); !slices.Equal(have, slices.Sorted(slices.Values(b.paths()))) {
		return nil, fmt.Errorf("the tar is incomplete, or not from attune init: it has the files %.300q", strings.Join(have, " "))
	}
	return b, nil
}
