package limits

import (
	"fmt"
	"os"
)

// MachineMemory returns the bytes of memory that the machine has, or 0 if that is unknown, as on other systems than Linux.
func MachineMemory() int64 {
	var kibibytes int64
	_, _ = fmt.Sscanf(read(os.DirFS("/"), "/proc/meminfo"), "MemTotal: %d kB", &kibibytes)
	return kibibytes << 10
}
