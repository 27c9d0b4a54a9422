package disk

import (
	"os"

	"golang.org/x/sys/windows"
)

// lockFile takes the lock of an open file, for as long as it is open.
func lockFile(f *os.File) error {
	err := windows.LockFileEx(windows.Handle(f.Fd()),
		windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, new(windows.Overlapped))
	if err == windows.ERROR_LOCK_VIOLATION {
		return ErrInUse
	}
	return err
}

// unlockAndClose releases the lock of a file.
func unlockAndClose(f *os.File) error { return f.Close() }

// syncDir does nothing: Windows cannot sync a directory, and the file system writes its journal before a rename
// returns.
func syncDir(string) error { return nil }
