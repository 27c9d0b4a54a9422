package disk

import (
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/files/storedir"
	"github.com/attunekv/attune/internal/resource/diskspace"
)

// Sync is the durability of a log.
type Sync uint8

const (
	// None is memory only.
	None Sync = iota
	// OS survives a crash of the process, but not of the machine: each write is handed to the operating system.
	OS
	// Always survives loss of power: each write is synced to disk.
	Always
)

var syncNames = [...]string{None: "none", OS: "os", Always: "always"}

// String returns the name that ParseSync accepts.
func (s Sync) String() string {
	if int(s) < len(syncNames) {
		return syncNames[s]
	}
	return fmt.Sprintf("Sync(%d)", uint8(s))
}

// ParseSync returns the Sync with the given name: none, os or always.
func ParseSync(name string) (Sync, error) {
	for s, n := range syncNames {
		if n == name {
			return Sync(s), nil
		}
	}
	return None, fmt.Errorf("sync is %q: want none, os or always", name)
}

// CheapestSync returns OS, or Always on a system without the boot id that OS needs.
func CheapestSync() Sync {
	if _, err := bootID(); err != nil {
		return Always
	}
	return OS
}

// Options configure a Log.
type Options struct {
	// Dir is the directory, created if needed. Only one process can use it at a time.
	Dir string
	// Sync is OS or Always.
	Sync Sync
	// Log receives messages about recovery; may be nil.
	Log *zap.Logger
	// BootID identifies this boot of the machine, which Sync OS needs. If it is empty, it is read from Linux.
	BootID string
	// SegmentBytes is the size at which a segment is rolled; 0 is 64 MiB.
	SegmentBytes int64
	// Disk watches the writes; it may be nil. With it, an append waits for space instead of failing.
	Disk *diskspace.Watch
	// Hook is for tests: it is called before each change, and an error prevents the change.
	Hook func(op, name string) error
}

const (
	defaultSegmentBytes = 64 << 20

	lockName      = "lock"
	identityName  = "identity"
	copyName      = "identity-copy" // a copy of the identity file, read only by Salvage
	outdatedName  = "outdated"      // marks an older copy: see Log.Outdated
	segmentPrefix = "log-"
	statePrefix   = "state-"
	// These prefixes name the directories of files that were set aside: damaged files, and possibly incomplete ones,
	// as after a machine crash.
	corruptPrefix  = "corrupt-"
	unprovenPrefix = "unproven-"
	tmpSuffix      = ".tmp"
)

// segmentName is the name of the segment with that number, which is below 1<<63.
func segmentName(n uint64) string { return numbered(segmentPrefix, n) }

// stateName is the name of the state with that number, which is below 1<<63.
func stateName(n uint64) string { return numbered(statePrefix, n) }

func numbered(prefix string, n uint64) string { return fmt.Sprintf("%s%016x", prefix, n) }

// number is the reverse of numbered. It reports false if name is not such a name.
func number(name, prefix string) (uint64, bool) {
	digits, ok := strings.CutPrefix(name, prefix)
	if !ok || len(digits) != 16 {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 16, 63)
	return n, err == nil && numbered(prefix, n) == name
}

// ErrInUse is returned while another process has locked the directory.
var ErrInUse = storedir.ErrInUse

// files is a locked directory; its methods make all changes to it.
type files struct {
	Options
	lock   *os.File
	copied bool // the identity file has a copy
}

// lockDir creates the directory if needed, and locks it until release. Errors: ErrInUse, invalid options, I/O errors.
func lockDir(o Options) (*files, error) {
	switch {
	case o.Dir == "":
		return nil, errors.New("no directory given")
	case o.Sync != OS && o.Sync != Always:
		return nil, fmt.Errorf("sync=%s and a directory: want os or always", o.Sync)
	case o.SegmentBytes < 0:
		return nil, fmt.Errorf("segments of %d bytes", o.SegmentBytes)
	}
	f := &files{Options: o}
	if f.Log == nil {
		f.Log = zap.NewNop()
	}
	if f.SegmentBytes == 0 {
		f.SegmentBytes = defaultSegmentBytes
	}
	if f.BootID == "" {
		var err error
		f.BootID, err = bootID()
		if err != nil && f.Sync == OS {
			return nil, err
		}
	}
	if len(f.BootID) > 255 {
		return nil, fmt.Errorf("boot id of %d bytes", len(f.BootID))
	}
	if err := os.MkdirAll(f.Dir, 0o700); err != nil {
		return nil, err
	}
	if f.Sync == Always {
		if err := syncParents(f.Dir); err != nil {
			return nil, err
		}
	}
	var err error
	// Opening the lock file for writing checks for write access.
	f.lock, err = os.OpenFile(f.path(lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := storedir.Lock(f.lock); err != nil {
		return nil, errors.Join(err, f.lock.Close())
	}
	return f, nil
}

// syncAbove is storedir.Sync; tests replace it.
var syncAbove = storedir.Sync

// syncParents syncs the directories above dir, because dir and its parents may have just been created. It skips
// directories that this process may not read, or that are on a read-only disk.
func syncParents(dir string) error {
	at, err := filepath.Abs(dir)
	for err == nil && at != filepath.Dir(at) {
		at = filepath.Dir(at)
		err = syncAbove(at)
	}
	for _, fine := range []error{fs.ErrPermission, errors.ErrUnsupported, syscall.EINVAL, syscall.EROFS} {
		if errors.Is(err, fine) {
			return nil
		}
	}
	if err != nil {
		err = fmt.Errorf("sync the directory %s: %w", at, err)
	}
	return err
}

// release unlocks the directory.
func (f *files) release() error { return storedir.UnlockAndClose(f.lock) }

// advise adds advice for the operator to an error, if there is any for that error.
func advise(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: this process must be allowed to read and write the directory and all files in it", err)
	}
	return err
}

// bootIDFile exists only on Linux. Tests replace it.
var bootIDFile = "/proc/sys/kernel/random/boot_id"

// bootID names this boot of the machine.
func bootID() (string, error) {
	b, err := os.ReadFile(bootIDFile)
	if err != nil {
		return "", fmt.Errorf("this system has no boot id, so sync=os cannot detect lost writes: use sync=always: %w", err)
	}
	return strings.TrimSpace(string(b)), nil
}

// bootedAt returns when this machine was started, by its wall clock, or the zero time if that is unknown.
func bootedAt() time.Time {
	var up float64 // seconds
	b, err := os.ReadFile("/proc/uptime")
	if err == nil {
		_, err = fmt.Sscan(string(b), &up)
	}
	if err != nil {
		return time.Time{}
	}
	return time.Now().Add(-time.Duration(up * float64(time.Second)))
}

// newNonce returns a random number, which distinguishes successive logs in one directory.
func newNonce() uint64 {
	var b [8]byte
	_, _ = crand.Read(b[:]) // it never fails
	return binary.LittleEndian.Uint64(b[:])
}

func (f *files) path(name string) string { return filepath.Join(f.Dir, name) }

// callHook calls Options.Hook, if it is set, before a change.
func (f *files) callHook(op, name string) error {
	if f.Hook == nil {
		return nil
	}
	return f.Hook(op, filepath.Base(name))
}

// create makes a file that must not exist.
func (f *files) create(name string) (*os.File, error) {
	if err := f.callHook("create", name); err != nil {
		return nil, err
	}
	return os.OpenFile(f.path(name), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// write writes b, in one system call if possible.
func (f *files) write(file *os.File, b []byte) error {
	_, err := f.writeSome(file, b)
	return err
}

// writeSome is write, and returns how many bytes the file has taken.
func (f *files) writeSome(file *os.File, b []byte) (int, error) {
	if err := f.callHook("write", file.Name()); err != nil {
		return 0, err
	}
	if err := f.Disk.SimulateWrite(); err != nil {
		return 0, err
	}
	return file.Write(b)
}

// syncIfRequired syncs a file if Sync is Always.
func (f *files) syncIfRequired(file *os.File) error {
	if f.Sync != Always {
		return nil
	}
	return f.sync(file)
}

func (f *files) sync(file *os.File) error {
	if err := f.callHook("sync", file.Name()); err != nil {
		return err
	}
	return file.Sync()
}

// syncDirIfRequired syncs the directory if Sync is Always. After an error it is unknown which file names are on disk,
// even if another attempt succeeds.
func (f *files) syncDirIfRequired() error {
	if f.Sync != Always {
		return nil
	}
	return f.syncDir()
}

func (f *files) syncDir() error {
	if err := f.callHook("syncdir", ""); err != nil {
		return err
	}
	if err := storedir.Sync(f.Dir); err != nil {
		return fmt.Errorf("sync the directory: %w", err)
	}
	return nil
}

// syncAll syncs all segments and states.
func (f *files) syncAll() error {
	l, err := f.list()
	if err != nil {
		return err
	}
	written := listing{Segments: l.Segments, States: l.States}
	for _, name := range written.names() {
		file, err := os.OpenFile(f.path(name), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		if err := errors.Join(f.sync(file), file.Close()); err != nil {
			return err
		}
	}
	return f.syncDir()
}

// truncate truncates file, and seeks to its end.
func (f *files) truncate(file *os.File, size int64) error {
	if err := f.callHook("truncate", file.Name()); err != nil {
		return err
	}
	if err := file.Truncate(size); err != nil {
		return err
	}
	_, err := file.Seek(size, io.SeekStart)
	return err
}

// rename gives a file another name.
func (f *files) rename(from, to string) error {
	if err := f.callHook("rename", to); err != nil {
		return err
	}
	return os.Rename(f.path(from), f.path(to))
}

// replace writes and syncs a small file under another name, and then renames it.
func (f *files) replace(name string, data []byte) error {
	tmp := name + tmpSuffix
	if err := f.remove(tmp); err != nil {
		return err
	}
	file, err := f.create(tmp)
	if err != nil {
		return err
	}
	if err := f.write(file, data); err != nil {
		return errors.Join(err, file.Close())
	}
	if err := errors.Join(f.sync(file), file.Close()); err != nil {
		return err
	}
	return f.rename(tmp, name)
}

// WriteFile atomically replaces a small file in dir. After a power failure the file has either the old or the new
// content. Once WriteFile has returned, it has the new content.
func WriteFile(dir, name string, data []byte) error {
	f := &files{Dir: dir, Sync: Always}
	if err := f.replace(name, data); err != nil {
		return err
	}
	return f.syncDir()
}

// remove removes a file, if it is there.
func (f *files) remove(name string) error {
	if err := f.callHook("remove", name); err != nil {
		return err
	}
	if err := os.Remove(f.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// listing lists the log's files in a directory.
type listing struct {
	Segments []uint64 // ascending
	States   []uint64 // ascending
	identity bool
	copied   bool // there is a copy of the identity
	outdated bool
	use      bool
	clock    bool
	tmps     []string
	asides   []string
}

func (f *files) list() (*listing, error) {
	l := new(listing)
	entries, err := os.ReadDir(f.Dir) // sorted by name, and so by number
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		name := e.Name()
		if e.IsDir() && (strings.HasPrefix(name, corruptPrefix) || strings.HasPrefix(name, unprovenPrefix)) {
			l.asides = append(l.asides, name)
			continue
		}
		if !e.Type().IsRegular() {
			continue
		}
		if n, ok := number(name, segmentPrefix); ok {
			l.Segments = append(l.Segments, n)
		} else if n, ok := number(name, statePrefix); ok {
			l.States = append(l.States, n)
		} else if name == identityName {
			l.identity = true
		} else if name == copyName {
			l.copied = true
		} else if name == outdatedName {
			l.outdated = true
		} else if name == useName {
			l.use = true
		} else if name == clockName {
			l.clock = true
		} else if strings.HasSuffix(name, tmpSuffix) {
			l.tmps = append(l.tmps, name)
		}
	}
	return l, nil
}

// names returns all files but the lock, in a safe order for removal: no state is left without the
// segments that follow it.
func (l *listing) names() []string {
	var names []string
	if l.identity {
		names = append(names, identityName) // first: without it the others are invalid
	}
	if l.copied {
		names = append(names, copyName)
	}
	if l.outdated {
		names = append(names, outdatedName)
	}
	if l.use {
		names = append(names, useName)
	}
	if l.clock {
		names = append(names, clockName)
	}
	for _, n := range l.States {
		names = append(names, stateName(n))
	}
	for _, n := range l.Segments {
		names = append(names, segmentName(n))
	}
	return append(names, l.tmps...)
}
