// Package filewatch reloads files when they change. If the new content is invalid, that is
// reported, and the previous content stays in use.
package filewatch

import (
	"sync"
)

// Files is a set of files that belong together, such as a certificate and its key. Its methods
// may be called concurrently.
type Files struct {
	load   func(raw [][]byte) error
	report func(error)
	stop   chan struct{}
	once   sync.Once
	ended  sync.WaitGroup

	mu     sync.Mutex // held while the files are read and loaded
	poller poller
	err    error
}

// Open calls load with the content of the files, in the order of paths, and again each time that it has changed, until
// Close. Calls of load do not overlap. After every later call, report is called with the error of load, or with the
// error of reading a file. An error of the first call is returned, and nothing stays open.
func Open(load func(raw [][]byte) error, report func(error), paths ...string) (*Files, error) {
	f := &Files{poller: poller{paths: paths}, load: load, report: report, stop: make(chan struct{})}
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
	now := read(f.poller.paths)
	f.poller.startFrom(now)
	return f.loadLocked(now)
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
	poll(f.stop, func() {
		if changed, err := f.check(); changed {
			f.report(err)
		}
	})
}

// check loads the files if they have changed.
func (f *Files) check() (changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now, changed := f.poller.next()
	if !changed {
		return false, nil
	}
	return true, f.loadLocked(now)
}

func (f *Files) loadLocked(r reading) error {
	f.err = r.err
	if f.err == nil {
		f.err = f.load(r.raw)
	}
	return f.err
}
