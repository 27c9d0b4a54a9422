package settings

import (
	"fmt"
	"strconv"

	"github.com/attunekv/attune/internal/resource/limits"
)

// Fitted returns s, adapted to the limits of this process.
func Fitted(s Settings) Settings {
	s.fitMemory(limits.ReadMemory())
	s.fitConns(limits.OpenFiles())
	s.checkMachineMemory(limits.MachineMemory())
	return s
}

// fitMemory lowers the defaults of memory-limit and hot-cache to fit container, the memory limit of the process
// in bytes (0 if there is no limit). Values that the user has chosen are kept, with a warning if they cannot
// fit.
func (s *Settings) fitMemory(container int64) {
	tooLarge := container > 0 && s.MemoryLimit > s.MemoryThatFits(container)
	if tooLarge && s.from["memory-limit"] == "default" {
		s.fitHotCache(container)
		usual := s.MemoryLimit
		s.MemoryLimit = min(max(s.MemoryThatFits(container)>>20, MinMemory)<<20, usual)
		for s.MemoryLimit < usual && s.Validate() != nil { // large items and many shards need more
			s.MemoryLimit = min(2*s.MemoryLimit, usual)
		}
		s.values["memory-limit"] = mebibytes(s.MemoryLimit)
		s.warn("memory-limit", "using %s, as the container has %s", s.values["memory-limit"], mebibytes(container))
	}
	if warning := s.MemoryWarning(container); warning != "" {
		s.Warnings = append(s.Warnings, warning)
	}
}

// fitHotCache lowers the default of hot-cache to an eighth of the container, if a backend uses it.
func (s *Settings) fitHotCache(container int64) {
	smaller := s.Config
	smaller.HotCache = max(container/8>>20, 1) << 20
	if s.from["hot-cache"] == "default" && smaller.MemoryThatFits(container) > s.MemoryThatFits(container) {
		s.HotCache = smaller.HotCache
		s.values["hot-cache"] = mebibytes(s.HotCache)
		s.warn("hot-cache", "using %s, as the container has %s", s.values["hot-cache"], mebibytes(container))
	}
}

func mebibytes(bytes int64) string { return fmt.Sprint(bytes>>20, "MiB") }

// fitConns lowers max-conns to fit descriptors, the process's limit of open files.
func (s *Settings) fitConns(descriptors int) {
	most := s.ConnsThatFit(descriptors)
	if s.MaxConns <= most {
		return
	}
	s.warn("max-conns", "using %d instead of %d, as the limit of open files is %d; raise it with ulimit -n or LimitNOFILE", most, s.MaxConns, descriptors)
	s.MaxConns = most
	s.values["max-conns"] = strconv.Itoa(most)
}

// checkMachineMemory warns if a full cache cannot fit a machine with so many bytes; 0 means unknown.
func (s *Settings) checkMachineMemory(bytes int64) {
	if fits := s.MemoryThatFits(bytes); bytes > 0 && s.MemoryLimit > fits {
		s.warn("memory-limit", "%s is too much for this machine, which has %s: the controller may be killed when it fills up; at most %s fit",
			s.values["memory-limit"], mebibytes(bytes), mebibytes(max(fits, 0)))
	}
}

// MinMemory is the smallest memory-limit, in megabytes.
const MinMemory = 8
