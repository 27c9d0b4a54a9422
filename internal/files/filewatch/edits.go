package filewatch

import (
	"bytes"
	"os"
	"sync"
)

// Edit is a change of a file.
type Edit struct {
	// Replaced is true if the path names a different file than before. Such a file was written elsewhere and
	// moved into place when complete, rather than written in place.
	Replaced bool

	raw []byte // nil if the file cannot be read
}

// Has reports whether the edit has left the file with that content. nil stands for a file that cannot be read.
func (e Edit) Has(raw []byte) bool { return (e.raw == nil) == (raw == nil) && bytes.Equal(e.raw, raw) }

// Edits delivers the changes of a file to a caller that loads the file itself, and has found raw in it. The caller
// calls stop once. The channel is never closed.
func Edits(path string, raw []byte) (_ <-chan Edit, stop func()) {
	file := newEditedFile(path, raw)
	edits, stopped := make(chan Edit), make(chan struct{})
	deliver := func() {
		if edit, changed := file.check(); changed {
			select {
			case edits <- edit:
			case <-stopped:
			}
		}
	}
	var polling sync.WaitGroup
	polling.Go(func() { poll(stopped, deliver) })
	return edits, func() {
		close(stopped)
		polling.Wait()
	}
}

// editedFile tells whether the changes of a file were made in place.
type editedFile struct {
	poller poller
	info   os.FileInfo // identifies the file as of its last change; nil if it was never readable
}

func newEditedFile(path string, raw []byte) *editedFile {
	f := &editedFile{poller: poller{paths: []string{path}}}
	f.poller.startFrom(reading{raw: [][]byte{raw}})
	_, f.info, _ = readFile(path) // check reports a failure as a change
	return f
}

func (f *editedFile) check() (edit Edit, changed bool) {
	now, changed := f.poller.next()
	if changed && now.err == nil {
		edit = Edit{raw: now.raw[0], Replaced: f.info != nil && !os.SameFile(f.info, now.infos[0])}
		f.info = now.infos[0]
	}
	return edit, changed
}
