package disk

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
)

// useName is the file with the use of the items. It only guides eviction, so it is neither synced nor checked, and the
// directory is complete without it.
const useName = "use"

// SaveUse replaces the use of the items by the output of write. After an error the former file stays. The log must have
// a directory.
func (l *Log) SaveUse(write func(io.Writer) error) error {
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	if _, err := l.current(); err != nil {
		return err
	}
	const tmp = useName + tmpSuffix
	if err := l.writeUse(tmp, write); err != nil {
		return errors.Join(err, l.remove(tmp))
	}
	return l.rename(tmp, useName)
}

func (f *files) writeUse(name string, write func(io.Writer) error) error {
	file, err := f.create(name)
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(fileWriter{f, file}, 64<<10)
	err = write(w)
	return errors.Join(err, w.Flush(), file.Close())
}

// fileWriter is files.write as an [io.Writer].
type fileWriter struct {
	files *files
	file  *os.File
}

func (w fileWriter) Write(p []byte) (int, error) { return w.files.writeSome(w.file, p) }

// LoadUse passes what SaveUse has saved to read, if there is anything. The log must have a directory.
func (l *Log) LoadUse(read func(io.Reader) error) error {
	file, err := os.Open(l.path(useName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(read(file), file.Close())
}
