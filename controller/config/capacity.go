package config

import (
	"fmt"
	"math"
	"strings"

	"github.com/attunekv/attune/internal/resource/heaplimit"
	"github.com/attunekv/attune/kvadapter"
)

// This file relates the settings to the memory limit and the file descriptor limit of the process. docs/topics/sizing.md
// has the same formula for memory.

const (
	// baseMemory is the memory that a process needs besides items and caches: code, buffers and garbage.
	baseMemory = 64 << 20
	// peerMemory is a reserve for memory that a member of a cluster uses outside its budget: some tombstones, and
	// the data of state transfers if there is no temporary file.
	peerMemory = 192 << 20
	// codeMemory is the part of baseMemory that the Go runtime does not count.
	codeMemory = 32 << 20
	// overheadPercent is how many bytes the process uses for each 100 bytes of items or caches.
	overheadPercent = 115
)

// caches returns the bytes of the caches that MemoryLimit does not include.
func (c *Config) caches() int64 {
	var pebble, hot int64
	for _, spec := range c.Backends() {
		if strings.TrimSpace(spec) != "embedded" {
			hot = c.HotCache
		}
		pebble += kvadapter.PebbleMemory(spec)
	}
	return pebble + hot
}

// leastMemory returns the size in bytes of the smallest container in which a controller with a full cache can run.
func (c *Config) leastMemory() int64 {
	return (c.MemoryLimit+c.caches())/100*overheadPercent + baseMemory
}

// MemoryThatFits returns the largest MemoryLimit for a container of the given size in bytes. The result is negative if
// the caches alone are too large.
func (c *Config) MemoryThatFits(container int64) int64 {
	free := container - baseMemory
	if !c.Alone() {
		free -= min(peerMemory, container/4)
	}
	return free/overheadPercent*100 - c.caches()
}

// MemoryWarning explains why the settings do not fit a container of the given size in bytes. It returns "" if they fit,
// or if container is 0.
func (c *Config) MemoryWarning(container int64) string {
	switch {
	case container == 0:
		return ""
	case c.MemoryLimit == 0:
		return fmt.Sprintf("memory-limit is 0, and the container has %d MiB: the controller is killed when its items outgrow that; set memory-limit", container>>20)
	case c.leastMemory() > container:
		return fmt.Sprintf("memory-limit (%d MiB) and caches (%d MiB) need %d MiB, and the container has %d MiB: the controller may be killed when it fills up; lower them, or enlarge the container",
			c.MemoryLimit>>20, c.caches()>>20, c.leastMemory()>>20, container>>20)
	}
	return ""
}

// HeapLimit returns the memory at which the garbage collector must run, so that replaced and evicted values
// do not exceed the limits by much. container is the limit of the process in bytes, or 0.
func (c *Config) HeapLimit(container int64) int64 {
	limit := int64(math.MaxInt64)
	if c.MemoryLimit > 0 {
		live := c.MemoryLimit + c.caches()
		limit = live + live/7 + baseMemory - codeMemory // a little less than overheadPercent, as the limit is soft
	}
	if container > 0 {
		// The limit is soft: the heap exceeds it while a collection runs.
		limit = min(limit, max(container-container/20-codeMemory, container/2))
	}
	return limit
}

// HeapBounds returns HeapLimit, and how far it may be exceeded in a container of that many bytes; 0 means no container.
func (c *Config) HeapBounds(container int64) heaplimit.Bounds {
	var unlimited Config
	return heaplimit.Bounds{Wanted: c.HeapLimit(container), Most: unlimited.HeapLimit(container)}
}

// AdminConns returns the limit on connections to the admin address, given the file descriptor limit of the process.
func AdminConns(descriptors int) int { return min(max(descriptors/16, 8), 1024) }

// PeerConns returns the limit on the connections that peers open, and on streams, given the file descriptor limit of
// the process.
func PeerConns(descriptors int) int { return min(max(descriptors/16, 32), 4096) }

// peerLinks returns the descriptors for the connections that this controller opens to its peers.
func peerLinks(descriptors int) int { return descriptors / 128 }

// logFiles returns the descriptors that ConnsThatFit reserves for the data directory.
func logFiles(descriptors int) int { return descriptors / 16 }

// SocketsBesideShards returns the descriptors that clients may take. They are fewer than MaxConns only if the logs of
// that many shards need more than their reserve. The settings do not tell how many shards a controller will hold.
func (c *Config) SocketsBesideShards(descriptors, shards int) int {
	const perShard = 3 // its lock, its log, and the next file
	lacking := perShard*shards - logFiles(descriptors)
	if lacking <= 0 || c.StateDir() == "" {
		return max(c.MaxConns, c.ConnsThatFit(descriptors))
	}
	return max(c.ConnsThatFit(descriptors)-lacking, c.leastConns(descriptors))
}

// ConnsThatFit returns the largest MaxConns for the given file descriptor limit. The remaining descriptors are
// reserved, because the process exits if a log cannot open its next file.
func (c *Config) ConnsThatFit(descriptors int) int {
	return max(c.clientAndServerFiles(descriptors)-c.serverFiles(descriptors), 1)
}

// leastConns returns the clients that no number of servers or shards displaces: a quarter of the usual number.
func (c *Config) leastConns(descriptors int) int {
	return max((c.clientAndServerFiles(descriptors)-usualServerFiles(descriptors))/4, 1)
}

// clientAndServerFiles returns the descriptors that all other reserves leave.
func (c *Config) clientAndServerFiles(descriptors int) int {
	const perLoop = 3 // epoll, eventfd and io_uring
	reserve := 32 + perLoop*c.EventLoops() + AdminConns(descriptors)
	reserve += peerLinks(descriptors)
	if !c.Alone() {
		reserve += PeerConns(descriptors)
	}
	if c.StateDir() != "" {
		reserve += logFiles(descriptors)
	}
	for _, spec := range c.Backends() {
		if dir, _ := kvadapter.PebbleDir(spec); dir != "" {
			reserve += kvadapter.PebbleOpenFiles(descriptors)
		}
	}
	return descriptors - reserve
}
