package diskspace

import "golang.org/x/sys/unix"

// usage returns how many bytes of the file system of dir are free for unprivileged writers, and its total size. statfs
// counts them in fragments, which some network file systems make smaller than their blocks.
func usage(dir string) (free, total uint64, err error) {
	var s unix.Statfs_t
	err = unix.Statfs(dir, &s)
	return s.Bavail * uint64(s.Frsize), s.Blocks * uint64(s.Frsize), err
}
