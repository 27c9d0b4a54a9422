//go:build unix && !linux

package diskspace

import "golang.org/x/sys/unix"

func usage(dir string) (free, total uint64, err error) {
	var s unix.Statfs_t
	err = unix.Statfs(dir, &s)
	return uint64(s.Bavail) * uint64(s.Bsize), s.Blocks * uint64(s.Bsize), err
}

func lacksInodes(string) bool { return false }
