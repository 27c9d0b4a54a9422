package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/internal/report/status"
)

func mostlyUnused(r status.Room) bool { return r.Used+r.Reserved < r.Size/2 }

// nameOf returns what operators call the room.
func nameOf(r status.Room) string {
	if r.Limit == status.MemoryLimit {
		return "the memory-limit"
	}
	return strings.TrimSpace("the backend " + r.Backend)
}

// ErrServersDown begins the status of a cluster for which [AllDown] holds.
var ErrServersDown = errors.New("all backend servers of the cluster are down")

// AllDown reports whether the rooms have shards, and keep all of their values in servers that are down.
func AllDown(rooms []status.Room) (down bool) {
	for _, r := range rooms {
		if len(r.Shards) == 0 {
			continue
		}
		if len(r.Servers) == 0 || slices.ContainsFunc(r.Servers, func(s status.Server) bool { return !s.Down }) {
			return false
		}
		down = true
	}
	return down
}

// lacksValues reports whether each holder of some shard has a backend server that is down.
func (s *judgement) lacksValues() bool {
	troubled, _ := s.troubled(status.BackendDown)
	for _, name := range s.Own.InState(status.Ready) {
		described := slices.ContainsFunc(s.Rooms, func(r status.Room) bool { return r.Controller == name })
		if !described && !slices.Contains(troubled, name) { // its rooms are unknown, and it may have any value
			return false
		}
	}
	all, whole := make(map[int]bool), make(map[int]bool)
	for _, r := range s.Rooms {
		for _, shard := range r.Shards {
			all[shard] = true
			if !slices.ContainsFunc(r.Servers, func(s status.Server) bool { return s.Down }) {
				whole[shard] = true
			}
		}
	}
	return len(whole) < len(all)
}

// findings groups controllers by a text that applies to them, so that equal controllers cause one message.
type findings struct {
	texts       []string
	controllers map[string][]string
}

func (f *findings) add(text, controller string) {
	if f.controllers == nil {
		f.controllers = make(map[string][]string)
	}
	if f.controllers[text] == nil {
		f.texts = append(f.texts, text)
	}
	f.controllers[text] = append(f.controllers[text], controller)
}

// lines returns each text, with its controllers in the place of NAMES.
func (f *findings) lines() (all []string) {
	for _, text := range f.texts {
		names := slices.Compact(slices.Sorted(slices.Values(f.controllers[text])))
		all = append(all, strings.Replace(text, "NAMES", strings.Join(names, ", "), 1))
	}
	return all
}

// diagnoseRooms tells which limits evict, and finds those that waste another resource. Unused memory beside a full backend
// is no problem, as a controller takes only the memory that it needs.
func (s *judgement) diagnoseRooms() {
	var evicting, problems, remedies findings
	var needed float64 // the memory-limit that would fill all backends
	for _, r := range s.Rooms {
		if r.Evicts {
			evicting.add(nameOf(r)+" of NAMES", r.Controller)
		}
		if r.Overflows != "" {
			problems.add("the backend servers of NAMES keep evicting by themselves", r.Controller)
			remedies.add("The servers of NAMES evict because "+r.Overflows+".", r.Controller)
		}
		for _, other := range s.Rooms {
			if !r.Evicts || !mostlyUnused(other) {
				continue
			}
			sameKind := other.Limit == r.Limit && other.Backend == r.Backend
			switch {
			case r.Limit == status.MemoryLimit && other.Starved && other.Controller == r.Controller:
				problems.add("the memory-limit of NAMES evicts while "+nameOf(other)+" is mostly empty", r.Controller)
				needed = max(needed, float64(r.Size)*float64(other.Size-other.Reserved)/float64(max(other.Used, 1)))
			case sameKind && other.Size/2 > r.Size && r.Overflows == "":
				problems.add(nameOf(r)+" of NAMES evicts while that of a peer is mostly empty", r.Controller)
				remedies.add("The smallest holder of a shard sets its size: make "+nameOf(r)+" of NAMES as large as the others.", r.Controller)
			}
		}
	}
	s.Evicting = strings.Join(evicting.lines(), " and ")
	s.Degraded.Problems = append(s.Degraded.Problems, problems.lines()...)
	if needed > 0 {
		const margin = 1.1 // the index grows in steps
		s.advise("When you raise memory-limit", "near-memory-limit",
			fmt.Sprintf("The index of the items is in memory. With items like these, memory-limit = %.0fMiB on all controllers fills the backend.", needed*margin/(1<<20)))
	}
	for _, remedy := range remedies.lines() {
		s.advise("When you remove the cause", "", remedy)
	}
}
