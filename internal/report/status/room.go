package status

import (
	"encoding/json"
	"fmt"
	"strings"
)

// Limit says what bounds a [Room].
type Limit string

// The limits.
const (
	MemoryLimit  Limit = "memory-limit"
	ServersLimit Limit = "servers"
	DiskLimit    Limit = "disk"
)

// Room is the memory of a controller, or one of its backends outside the process.
type Room struct {
	Controller string   `json:"controller"`
	Limit      Limit    `json:"limit"`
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

// Server is a server of a [Room]. JSON has its address, and the rest as the columns of the statistics.
type Server struct {
	Addr   string
	Down   bool
	Errors int64 // failed calls
	Mean   int64 // microseconds that a call takes
}

// Columns returns up or down, the errors and the mean.
func (s Server) Columns() []string {
	state := "up"
	if s.Down {
		state = "down"
	}
	return []string{state, fmt.Sprint(s.Errors), fmt.Sprint(s.Mean)}
}

// ServerOf is the reverse of [Server.Columns].
func ServerOf(addr, columns string) Server {
	s, state := Server{Addr: addr}, ""
	_, _ = fmt.Sscan(columns, &state, &s.Errors, &s.Mean) // what is missing stays zero
	s.Down = state == "down"
	return s
}

type serverJSON struct {
	Addr   string   `json:"addr"`
	Fields []string `json:"fields"`
}

// MarshalJSON implements json.Marshaler.
func (s Server) MarshalJSON() ([]byte, error) { return json.Marshal(serverJSON{s.Addr, s.Columns()}) }

// UnmarshalJSON implements json.Unmarshaler.
func (s *Server) UnmarshalJSON(text []byte) error {
	var j serverJSON
	err := json.Unmarshal(text, &j)
	*s = ServerOf(j.Addr, strings.Join(j.Fields, " "))
	return err
}

// Offers holds the memory that a controller offers to each of its shards, in bytes, by the number of the shard.
type Offers map[int]int64

// Inventory has the limits and the items of a controller, for the estimate of a change. A limit of 0 means none.
type Inventory struct {
	MemoryLimit int64            `json:"memory_limit"`
	Capacities  map[string]int64 `json:"capacities"` // by the name of the backend
	Shards      map[int]Stock    `json:"shards"`
	Copies      map[int]Stock    `json:"copies"` // what the copies of a source shard would take in the target
	Listen      []string         `json:"listen"` // the same as [Report.Listen]
}

// Copying says which items a change would copy. It is zero if it copies none.
type Copying struct {
	Source  []int  `json:"source"` // numbers of shards; the only shard of a cluster is 1
	Prefix  []byte `json:"prefix"`
	Backend string `json:"backend"` // of the target
}

// Stock is an amount of items. All figures but Items are bytes.
type Stock struct {
	Items   float64 `json:"items"`
	Data    float64 `json:"data"` // keys and values
	Keys    float64 `json:"keys"` // known only of copies
	Memory  float64 `json:"memory"`
	Backend float64 `json:"backend"`
}

// Plus returns the sum of s and t.
func (s Stock) Plus(t Stock) Stock {
	return Stock{s.Items + t.Items, s.Data + t.Data, s.Keys + t.Keys, s.Memory + t.Memory, s.Backend + t.Backend}
}

// Times returns a multiple of s.
func (s Stock) Times(f float64) Stock {
	return Stock{s.Items * f, s.Data * f, s.Keys * f, s.Memory * f, s.Backend * f}
}
