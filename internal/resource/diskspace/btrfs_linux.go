package diskspace

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These are from linux/btrfs.h. Neither request needs a privilege.
const (
	btrfsFSInfo    = 0x8400941f
	btrfsInoLookup = 0xd0009412
	btrfsRootInode = 256 // looking it up yields the id of the subvolume
)

// btrfsQuota returns the free and the total bytes of the quota of the subvolume of dir, which statfs ignores. total is
// 0 if no quota is known.
func btrfsQuota(dir string) (free, total uint64) {
	f, err := os.Open(dir)
	if err != nil {
		return 0, 0
	}
	defer f.Close()
	var info [1024]byte
	lookup := [512]uint64{1: btrfsRootInode}
	_, _, infoErr := unix.Syscall(unix.SYS_IOCTL, f.Fd(), btrfsFSInfo, uintptr(unsafe.Pointer(&info)))
	_, _, lookupErr := unix.Syscall(unix.SYS_IOCTL, f.Fd(), btrfsInoLookup, uintptr(unsafe.Pointer(&lookup)))
	if infoErr != 0 || lookupErr != 0 {
		return 0, 0
	}
	id, subvolume := info[16:32], lookup[0]
	group := fmt.Sprintf("/sys/fs/btrfs/%x-%x-%x-%x-%x/qgroups/0_%d/", id[:4], id[4:6], id[6:8], id[8:10], id[10:], subvolume)
	read := func(name string) uint64 { // 0 if quotas are off
		text, _ := os.ReadFile(group + name)
		n, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
		return n
	}
	total = read("max_referenced")
	used := read("referenced") + read("rsv_data") // the second is what no transaction has committed yet
	return total - min(used, total), total
}
