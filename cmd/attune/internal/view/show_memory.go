package view

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/attunekv/attune/internal/report/status"
)

// memoryLine returns a line that breaks down the memory use of a controller, omitting parts that are nearly empty.
func memoryLine(s *status.Storage) string {
	mebibytes := func(bytes int64) float64 { return float64(bytes) / (1 << 20) }
	line := fmt.Sprintf("memory in MiB: items %.1f", mebibytes(s.MemoryUsed))
	add := func(name string, bytes int64) {
		if size := mebibytes(bytes); size >= 0.05 {
			line += fmt.Sprintf(", %s %.1f", name, size)
		}
	}
	if s.External != nil {
		add("hot-cache", s.External.HotBytes)
	}
	byName := func(a, b status.Buffer) int { return cmp.Compare(a.Name, b.Name) }
	for _, b := range slices.SortedFunc(slices.Values(s.Buffers), byName) {
		add(b.Name, b.Bytes)
	}
	if s.BackendUsed > 0 {
		line += fmt.Sprintf("; in the backend %.1f", mebibytes(s.BackendUsed))
	}
	return line + "\n"
}

// memoryLimit returns that setting of a controller, or a dash if the controller has not responded.
func (s *clusterState) memoryLimit(controller string) string {
	i := slices.IndexFunc(s.Rooms, func(r status.Room) bool { return r.Controller == controller && r.Limit == status.MemoryLimit })
	switch {
	case i < 0:
		return "-"
	case s.Rooms[i].Size == 0:
		return "none"
	}
	return humanize.FtoaWithDigits(float64(s.Rooms[i].Size)/(1<<20), 1) + "MiB"
}

// stayLine returns a line that tells how long an unused item stays, or "" if the controller does not evict.
func stayLine(stay time.Duration) string {
	if stay == 0 {
		return ""
	}
	if stay > time.Second {
		stay = stay.Truncate(time.Second)
	}
	return fmt.Sprintf("The cache is full: at present an unused item stays for about %v.\n", stay)
}

// backendRows returns a row for each backend server of each controller, and for each disk with a size.
func (s *clusterState) backendRows() (rows [][]string) {
	for _, r := range s.Rooms {
		full := "-"
		if r.Size > 0 {
			full = fmt.Sprintf("%d%% of %s", r.Percent(), humanize.IBytes(uint64(r.Size)))
		}
		if r.Limit != status.MemoryLimit && len(r.Servers) == 0 && r.Size > 0 {
			rows = append(rows, []string{string(r.Limit), "-", "-", "-", r.Controller, full})
		}
		for _, v := range r.Servers {
			rows = append(rows, slices.Concat([]string{v.Addr}, v.Columns(), []string{r.Controller, full}))
		}
	}
	return rows
}
