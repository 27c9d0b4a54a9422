package storedir

import (
	"os"

	"golang.org/x/sys/windows"
)

// Lock takes the lock of an open file, for as long as it is open.
func Lock(f *os.File) error {
	err := windows.LockFileEx(windows.Handle(f.Fd()),
		windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, new(windows.Overlapped))
	if err == windows.ERROR_LOCK_VIOLATION {
		return ErrInUse
	}
	return err
}

// UnlockAndClose releases the lock of a file.
func UnlockAndClose(f *os.File) error { return f.Close() }

// Sync does nothing: Windows cannot sync a directory, and the file system writes its journal before a rename
// returns.
func Sync(string) error { return nil }
