//go:build unix

package memcached

import (
	"fmt"
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// become switches a process that runs as root to another user.
func become(name string) error {
	if name == "" || os.Getuid() != 0 {
		return nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return fmt.Errorf("-u %s: %w", name, err)
	}
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return fmt.Errorf("-u %s: %w", name, err)
	}
	gid, err := strconv.Atoi(u.Gid)
	if err == nil {
		err = syscall.Setgroups([]int{gid})
	}
	if err == nil {
		err = syscall.Setgid(gid)
	}
	if err == nil {
		err = syscall.Setuid(uid)
	}
	if err != nil {
		return fmt.Errorf("-u %s: %w", name, err)
	}
	return nil
}
