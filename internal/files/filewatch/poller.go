package filewatch

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"time"
)

// pollInterval is the interval at which files are checked. Polling detects every kind of change. Notifications from the
// kernel do not: Kubernetes replaces a symbolic link to the directory, and network file systems send none.
const pollInterval = time.Second

// poll calls check at each pollInterval, until stop is closed.
func poll(stop <-chan struct{}, check func()) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			check()
		case <-stop:
			return
		}
	}
}

// poller finds the changes of some files. It keeps only checksums, as the files may contain secrets.
type poller struct {
	paths []string
	last  [sha256.Size]byte // of the latest reading
	known [sha256.Size]byte // of the reading that the user of the poller has
}

// next reads the files. It reports a change once two consecutive calls have found the same new content. Before that, a
// program may be writing a file, may have removed it for a moment, or may have replaced a certificate but not its key.
func (p *poller) next() (now reading, changed bool) {
	now = read(p.paths)
	sum := now.checksum()
	changed = sum == p.last && sum != p.known
	p.last = sum
	if changed {
		p.known = sum
	}
	return now, changed
}

// startFrom makes next report the changes from r on.
func (p *poller) startFrom(r reading) {
	p.known = r.checksum()
	p.last = p.known
}

// reading has the content and the identity of each of some files, or else why one of them cannot be read.
type reading struct {
	raw   [][]byte
	infos []os.FileInfo
	err   error
}

func read(paths []string) (r reading) {
	for _, path := range paths {
		raw, info, err := readFile(path)
		if err != nil {
			return reading{err: err}
		}
		r.raw = append(r.raw, raw)
		r.infos = append(r.infos, info)
	}
	return r
}

func readFile(path string) ([]byte, os.FileInfo, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	raw, err := io.ReadAll(f)
	return raw, info, err
}

// checksum covers the content, or the error.
func (r reading) checksum() [sha256.Size]byte {
	if r.err != nil {
		return sha256.Sum256([]byte(r.err.Error()))
	}
	h := sha256.New()
	for _, raw := range r.raw {
		fmt.Fprintf(h, "%d:", len(raw))
		h.Write(raw)
	}
	return [sha256.Size]byte(h.Sum(nil))
}
