package diskspace

import "golang.org/x/sys/unix"

// usage returns how many bytes of the file system of dir are free for unprivileged writers, and its total size. statfs
// counts them in fragments, which some network file systems make smaller than their blocks.
func usage(dir string) (free, total uint64, err error) {
	var s unix.Statfs_t
	err = unix.Statfs(dir, &s)
	free, total = s.Bavail*uint64(s.Frsize), s.Blocks*uint64(s.Frsize)
	if uint32(s.Type) == unix.BTRFS_SUPER_MAGIC {
		if left, quota := btrfsQuota(dir); quota > 0 {
			return min(free, left), min(total, quota), nil
		}
	}
	return free, total, err
}

// inodeReserve is the minimum of free inodes: a restart creates a few files.
const inodeReserve = 32

// lacksInodes reports whether the file system of dir has fewer free inodes than inodeReserve.
func lacksInodes(dir string) bool {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil || s.Files == 0 {
		return false
	}
	if s.Ffree > 0 {
		return s.Ffree < inodeReserve
	}
	// A file system that does not count its free inodes reports 0, too.
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err == nil {
		unix.Close(fd)
	}
	return LacksSpace(err)
}
