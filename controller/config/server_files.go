package config

import (
	"fmt"
	"strings"

	"github.com/attunekv/attune/internal/resource/limits"
)

// This file sizes the part of the open files that is for cache servers.

const (
	// leastCommonFiles lets a busy server have concurrent calls, however many others there are.
	leastCommonFiles = 16
	// ampleCommonFiles lets one server reach the default of max_idle.
	ampleCommonFiles = 64
)

// usualServerFiles returns what peerLinks leaves of a sixteenth.
func usualServerFiles(descriptors int) int { return descriptors/16 - peerLinks(descriptors) }

// serverFiles returns the descriptors for the connections to all cache servers.
func (c *Config) serverFiles(descriptors int) int {
	memcached, others := c.listedServers()
	needed := (memcached + others) * limits.FilesPerServer
	if memcached > 0 {
		needed += leastCommonFiles
	}
	most := c.clientAndServerFiles(descriptors) - c.leastConns(descriptors)
	return max(usualServerFiles(descriptors), min(needed, most))
}

// MemcachedFiles returns the descriptors that the memcached servers of all backends share, given the file descriptor
// limit of the process.
func (c *Config) MemcachedFiles(descriptors int) int {
	_, others := c.listedServers()
	return c.serverFiles(descriptors) - others*limits.FilesPerServer
}

// ServerFilesWarning explains what the file descriptor limit costs with these cache servers. It returns "" if nothing.
func (c *Config) ServerFilesWarning(descriptors int) string {
	memcached, others := c.listedServers()
	slows := func(limit int) bool {
		loops, common := limits.DivideServerFiles(c.MemcachedFiles(limit), memcached, c.EventLoops())
		return memcached > 0 && (loops < c.EventLoops() || common < ampleCommonFiles)
	}
	overdrawn := func(limit int) bool { return c.MemcachedFiles(limit) < memcached*limits.FilesPerServer }
	enough := descriptors
	for slows(enough) || overdrawn(enough) {
		enough = max(2*enough, 1024)
	}
	if enough == descriptors {
		return ""
	}
	cost := "requests share connections, which is slower"
	if overdrawn(descriptors) {
		cost = "with many clients the files may run out, which stops a controller with data-dir"
	}
	return fmt.Sprintf("the limit of open files (%d) is low for the cache servers (%d): %s; raise it to %d with ulimit -n or LimitNOFILE",
		descriptors, memcached+others, cost, enough)
}

// listedServers counts the memcached servers of all backends. The others, those of Valkey and of WarmFrom, take a few
// connections under any load.
func (c *Config) listedServers() (memcached, others int) {
	others = countServers(c.WarmFrom)
	for _, spec := range c.Backends() {
		if strings.HasPrefix(strings.TrimSpace(spec), "memcached") {
			memcached += countServers(spec)
		} else {
			others += countServers(spec)
		}
	}
	return memcached, others
}

// countServers returns how many different servers a URL lists.
func countServers(spec string) int {
	scheme, rest, found := strings.Cut(strings.TrimSpace(spec), "://")
	if !found || scheme == "pebble" {
		return 0
	}
	rest, _, _ = strings.Cut(rest, "?")
	afterLogin := rest[strings.LastIndexByte(rest, '@')+1:]
	addrs := make(map[string]bool)
	for addr := range strings.SplitSeq(afterLogin, ",") {
		addrs[addr] = true
	}
	return len(addrs)
}
