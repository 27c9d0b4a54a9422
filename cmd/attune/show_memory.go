package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/attunekv/attune/internal/health"
)

// memoryLine returns a line that breaks down the memory use of a controller, omitting parts that are nearly
// empty. It returns "" for releases that do not report their memory use.
func memoryLine(stats map[string]string) string {
	mebibytes := func(key string) float64 {
		bytes, _ := strconv.ParseFloat(stats[key], 64) // 0 if the statistic is missing
		return bytes / (1 << 20)
	}
	if stats["item_memory_bytes"] == "" {
		return ""
	}
	line := fmt.Sprintf("memory in MiB: items %.1f", mebibytes("item_memory_bytes"))
	add := func(name, key string) {
		if size := mebibytes(key); size >= 0.05 {
			line += fmt.Sprintf(", %s %.1f", name, size)
		}
	}
	add("hot-cache", "hot_bytes")
	for _, key := range slices.Sorted(maps.Keys(stats)) {
		if name, ok := strings.CutPrefix(key, "buffer_bytes_"); ok {
			add(name, key)
		}
	}
	if stats["item_backend_bytes"] != "" {
		line += fmt.Sprintf("; in the backend %.1f", mebibytes("item_backend_bytes"))
	}
	return line + "\n"
}

// stayLine returns a line that tells how long an unused item stays, or "" if the controller does not evict.
func stayLine(stats map[string]string) string {
	stay, err := time.ParseDuration(stats["unused_item_stay_ms"] + "ms")
	if err != nil {
		return ""
	}
	if stay > 10*time.Second {
		stay = stay.Truncate(time.Second)
	}
	return fmt.Sprintf("The cache is full: at present an unused item stays for about %v.\n", stay)
}

// backendRows returns a row for each backend server of each controller, and for each disk with a size.
func (s *clusterState) backendRows() (rows [][]string) {
	rooms := s.Rooms
	if len(rooms) == 0 { // an earlier release reports only its own servers
		rooms = []health.Room{{Controller: s.Stats["name"], Servers: s.Servers}}
	}
	for _, r := range rooms {
		full := "-"
		if r.Size > 0 {
			full = fmt.Sprintf("%d%% of %s", r.Percent(), humanize.IBytes(uint64(r.Size)))
		}
		if r.Limit != health.MemoryLimit && len(r.Servers) == 0 && r.Size > 0 {
			rows = append(rows, []string{r.Limit, "-", "-", "-", r.Controller, full})
		}
		for _, v := range r.Servers {
			rows = append(rows, slices.Concat([]string{v.Addr}, v.Fields, []string{r.Controller, full}))
		}
	}
	return rows
}
