package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// MemoryLimit is the [Room.Limit] of a controller's memory.
const MemoryLimit = "memory-limit"

// Room is the memory of a controller, or one of its backends outside the process.
type Room struct {
	Controller string   `json:"controller"`
	Limit      string   `json:"limit"`             // MemoryLimit, servers or disk
	Backend    string   `json:"backend,omitempty"` // its name in keyspace-backends
	Servers    []Server `json:"servers,omitempty"`
	Shards     []int    `json:"shards,omitempty"` // those that have their values here

	Used     int64 `json:"used"`               // bytes
	Size     int64 `json:"size"`               // bytes at which it is full; 0 if there is no limit, or it is unknown
	Reserved int64 `json:"reserved,omitempty"` // the free bytes of a backend that belong to keyspaces without eviction
	Reported int64 `json:"reported,omitempty"` // the bytes that its servers say they hold

	Evicts  bool `json:"evicts,omitempty"`  // items are evicted because it is full
	Starved bool `json:"starved,omitempty"` // the items of this backend are evicted because the memory is full
	// Overflows is the cause and the remedy if its servers keep evicting by themselves.
	Overflows string `json:"overflows,omitempty"`
}

// Percent returns how full the room is; 0 if it has no size.
func (r Room) Percent() int64 {
	if r.Size <= 0 {
		return 0
	}
	return min((r.Used*100+r.Size/2)/r.Size, 100)
}

func (r Room) mostlyUnused() bool { return r.Used+r.Reserved < r.Size/2 }

// name returns what operators call the room.
func (r Room) name() string {
	if r.Limit == MemoryLimit {
		return "the " + MemoryLimit
	}
	return strings.TrimSpace("the backend " + r.Backend)
}

// ErrServersDown begins the status of a cluster for which [AllDown] holds.
var ErrServersDown = errors.New("all backend servers of the cluster are down")

// AllDown reports whether the rooms have shards, and keep all of their values in servers that are down.
func AllDown(rooms []Room) (down bool) {
	for _, r := range rooms {
		if len(r.Shards) == 0 {
			continue
		}
		if len(r.Servers) == 0 || slices.ContainsFunc(r.Servers, func(s Server) bool { return !s.down() }) {
			return false
		}
		down = true
	}
	return down
}

// lacksValues reports whether each holder of some shard has a backend server that is down.
func (s *State) lacksValues() bool {
	troubled, _ := s.troubled(backendDown)
	for _, name := range s.InState("ready") {
		described := slices.ContainsFunc(s.Rooms, func(r Room) bool { return r.Controller == name })
		if !described && !slices.Contains(troubled, name) { // it runs an earlier release, and may have any value
			return false
		}
	}
	all, whole := make(map[int]bool), make(map[int]bool)
	for _, r := range s.Rooms {
		for _, shard := range r.Shards {
			all[shard] = true
			if !slices.ContainsFunc(r.Servers, Server.down) {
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
func (s *State) diagnoseRooms() {
	var evicting, problems, remedies findings
	var needed float64 // the memory-limit that would fill all backends
	for _, r := range s.Rooms {
		if r.Evicts {
			evicting.add(r.name()+" of NAMES", r.Controller)
		}
		if r.Overflows != "" {
			problems.add("the backend servers of NAMES keep evicting by themselves", r.Controller)
			remedies.add("The servers of NAMES evict because "+r.Overflows+".", r.Controller)
		}
		for _, other := range s.Rooms {
			if !r.Evicts || !other.mostlyUnused() {
				continue
			}
			sameKind := other.Limit == r.Limit && other.Backend == r.Backend
			switch {
			case r.Limit == MemoryLimit && other.Starved && other.Controller == r.Controller:
				problems.add("the memory-limit of NAMES evicts while "+other.name()+" is mostly empty", r.Controller)
				needed = max(needed, float64(r.Size)*float64(other.Size-other.Reserved)/float64(max(other.Used, 1)))
			case sameKind && other.Size/2 > r.Size && r.Overflows == "":
				problems.add(r.name()+" of NAMES evicts while that of a peer is mostly empty", r.Controller)
				remedies.add("The smallest holder of a shard sets its size: make "+r.name()+" of NAMES as large as the others.", r.Controller)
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
