package diskspace

import "golang.org/x/sys/unix"

// usage is how many bytes the file system of dir has for unprivileged writers, and in all. They are
// counted in fragments, which some network file systems make smaller than their blocks.
func usage(dir string) (free, total uint64, err error) {
	var s unix.Statfs_t
	err = unix.Statfs(dir, &s)
	return s.Bavail * uint64(s.Frsize), s.Blocks * uint64(s.Frsize), err
}
