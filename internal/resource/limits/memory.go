// Package limits reads the limits that the operating system sets for this process.
package limits

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
)

// unlimited is the smallest value that means no limit: cgroup v1 writes the largest multiple of a page.
const unlimited = 1 << 60

// lastMemory is the last result of ReadMemory; nil before the first.
var lastMemory atomic.Pointer[int64]

// ReadMemory returns the memory limit of the container or service in bytes; 0 if there is none. The limit can change
// while the process runs.
func ReadMemory() int64 {
	bytes := memory(os.DirFS("/"))
	lastMemory.Store(&bytes)
	return bytes
}

// Memory returns the last result of [ReadMemory], which it calls only if there is none.
func Memory() int64 {
	if last := lastMemory.Load(); last != nil {
		return *last
	}
	return ReadMemory()
}

// memory returns the smallest limit of the process's cgroup and its ancestors. A limit above the visible
// part of the hierarchy is found only with cgroup v1.
func memory(root fs.FS) int64 {
	groups := read(root, "/proc/self/cgroup")
	smallest := int64(unlimited)
	note := func(text string) {
		if n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64); err == nil && n > 0 {
			smallest = min(smallest, n)
		}
	}
	for line := range strings.Lines(read(root, "/proc/self/mountinfo")) {
		m, ok := parseMount(line)
		if !ok {
			continue
		}
		for _, dir := range m.directories(groups) {
			if m.controller == "" {
				note(read(root, dir+"/memory.max"))
				note(read(root, dir+"/memory.high")) // above it the kernel stalls the process
				continue
			}
			note(read(root, dir+"/memory.limit_in_bytes"))
			for stat := range strings.Lines(read(root, dir+"/memory.stat")) {
				if limit, found := strings.CutPrefix(stat, "hierarchical_memory_limit "); found {
					note(limit)
				}
			}
		}
	}
	if smallest == unlimited {
		return 0
	}
	return smallest
}

// read returns the content of a file, or "" if it cannot be read.
func read(root fs.FS, file string) string {
	content, _ := fs.ReadFile(root, strings.TrimPrefix(path.Clean(file), "/"))
	return string(content)
}

// mount is a cgroup file system that may have memory limits.
type mount struct {
	group, dir string // the cgroup that is mounted, and where
	controller string // as in /proc/self/cgroup: "memory" for v1, empty for v2
}

// unescape reverts the escapes in paths of mountinfo.
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// parseMount parses a line of /proc/self/mountinfo: see proc_pid_mountinfo(5).
func parseMount(line string) (m mount, ok bool) {
	before, after, _ := strings.Cut(line, " - ")
	place, system := strings.Fields(before), strings.Fields(after)
	if len(place) < 5 || len(system) < 3 {
		return m, false
	}
	m.group, m.dir = unescape.Replace(place[3]), unescape.Replace(place[4])
	if system[0] == "cgroup" && listContains(system[2], "memory") {
		m.controller = "memory"
		return m, true
	}
	return m, system[0] == "cgroup2"
}

// directories returns the directories in m of the process's cgroup and of its ancestors. groups is the content of
// /proc/self/cgroup.
func (m mount) directories(groups string) (dirs []string) {
	for line := range strings.Lines(groups) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(fields) < 3 || !listContains(fields[1], m.controller) {
			continue
		}
		below, inside := strings.CutPrefix(fields[2]+"/", strings.TrimSuffix(m.group, "/")+"/")
		if !inside || strings.HasPrefix(below, "../") {
			continue
		}
		dirs = append(dirs, m.dir)
		for name := range strings.FieldsFuncSeq(below, func(r rune) bool { return r == '/' }) {
			dirs = append(dirs, path.Join(dirs[len(dirs)-1], name))
		}
	}
	return dirs
}

// listContains reports whether a comma-separated list contains an element.
func listContains(list, element string) bool {
	return slices.Contains(strings.Split(list, ","), element)
}
