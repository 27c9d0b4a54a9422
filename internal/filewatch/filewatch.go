// Package filewatch reloads files when they change. If the new content is invalid, that is
// reported, and the previous content stays in use.
package filewatch

import (
	"crypto/sha256"
	"fmt"
	"os"
	"sync"
	"time"
)

// pollInterval is the interval at which files are checked. Polling detects every kind of change. Notifications from the
// kernel do not: Kubernetes replaces a symbolic link to the directory, and network file systems send none.
const pollInterval = time.Second

// Files is a set of files that belong together, such as a certificate and its key. Its methods
// may be called concurrently.
type Files struct {
	paths  []string
	load   func(raw [][]byte) error
	report func(error)
	stop   chan struct{}
	once   sync.Once
	ended  sync.WaitGroup

	mu    sync.Mutex        // held while the files are read and loaded
	last  [sha256.Size]byte // checksum of the latest read
	tried [sha256.Size]byte // checksum of the content that was last loaded, successfully or not
	err   error
}

// Open calls load with the content of the files, in the order of paths, and again each time that it has changed, until
// Close. Calls of load do not overlap. After every later call, report is called with the error of load, or with the
// error of reading a file. An error of the first call is returned, and nothing stays open.
func Open(load func(raw [][]byte) error, report func(error), paths ...string) (*Files, error) {
	f := &Files{paths: paths, load: load, report: report, stop: make(chan struct{})}
	if err := f.Reload(); err != nil {
		return nil, err
	}
	f.ended.Go(f.run)
	return f, nil
}

// Reload reads the files now, changed or not, and returns the error of load.
func (f *Files) Reload() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	raw, sum, err := f.read()
	f.last = sum
	f.use(raw, sum, err)
	return f.err
}

// Err returns why the newest content of the files is not in use, or nil.
func (f *Files) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// Close stops the checks.
func (f *Files) Close() {
	f.once.Do(func() { close(f.stop) })
	f.ended.Wait()
}

func (f *Files) run() {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			if changed, err := f.check(); changed {
				f.report(err)
			}
		case <-f.stop:
			return
		}
	}
}

// check loads the files if they have changed, once two consecutive checks have found the same
// content: before that, a program may be writing a file, or may have replaced the certificate
// but not yet its key.
func (f *Files) check() (changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	raw, sum, err := f.read()
	settled := sum == f.last
	f.last = sum
	if !settled || sum == f.tried {
		return false, nil
	}
	f.use(raw, sum, err)
	return true, f.err
}

func (f *Files) use(raw [][]byte, sum [sha256.Size]byte, err error) {
	f.tried = sum
	if err == nil {
		err = f.load(raw)
	}
	f.err = err
}

// read returns the content of the files, and a checksum of it or of the error. Only the
// checksum is kept, as the files may contain secrets.
func (f *Files) read() (raw [][]byte, sum [sha256.Size]byte, err error) {
	h := sha256.New()
	for _, path := range f.paths {
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, sha256.Sum256([]byte(err.Error())), err
		}
		fmt.Fprintf(h, "%d:", len(b))
		h.Write(b)
		raw = append(raw, b)
	}
	return raw, [sha256.Size]byte(h.Sum(nil)), nil
}
