// Package health judges a cluster by the statistics of one of its controllers: "stats attune", "stats shards" and
// "stats troubles". attune show applies it to the responses, so that it also works with earlier releases. A controller
// applies it to its own statistics, for the web page and attune ready.
package health

import (
	"encoding/json"
	"regexp"
	"strings"
)

// Verdict is the judgement of a cluster.
type Verdict struct {
	Status   string    `json:"status"` // ok, degraded, or why the controller does not serve
	Degraded Diagnosis `json:"degraded,omitzero"`
	Served   Answer    `json:"served"` // is all data served?
	Copies   Answer    `json:"copies"` // does it lack a copy?
	Repair   Answer    `json:"repair"` // when do the problems end?
	// Evicting names the limits for which items are evicted, and their controllers.
	Evicting string `json:"evicting,omitempty"`
	// Fullness is a line that says how full each keyspace is. It is empty if there is only one.
	Fullness string `json:"fullness,omitempty"`
}

// State is a cluster as a controller reports it. The zero value has no statistics yet.
type State struct {
	Verdict
	Stats    map[string]string `json:"stats"`
	Members  []Member          `json:"members,omitempty"`
	Servers  []Server          `json:"servers,omitempty"`  // servers of the controller's backend
	Faults   []string          `json:"faults,omitempty"`   // faults injected at the controller
	Troubles []Trouble         `json:"troubles,omitempty"` // of all controllers
	Rooms    []Room            `json:"rooms,omitempty"`    // likewise
}

// Member is a controller as in "stats attune". Fields has the columns of the table.
type Member struct {
	Name    string   `json:"name"`
	Fields  []string `json:"fields"` // state, role or copy, clients, admin, lag, and at some levels ahead and clock
	Version string   `json:"version,omitempty"`
}

// Server is a server of a backend. Fields has its state, its failed calls, and its mean latency in microseconds.
type Server struct {
	Addr   string   `json:"addr"`
	Fields []string `json:"fields"`
}

func (s Server) down() bool { return len(s.Fields) > 0 && s.Fields[0] == "down" }

var controlEscape = regexp.MustCompile(`\\(u00[01789].|[bfnrt])`)

// Add adds a statistic.
func (s *State) Add(name, value string) {
	if s.Stats == nil {
		s.Stats = make(map[string]string)
	}
	switch kind, rest, _ := strings.Cut(name, "_"); kind {
	case "member":
		s.Members = append(s.Members, Member{Name: rest, Fields: strings.Fields(value)})
	case "fleet":
		s.Servers = append(s.Servers, Server{rest, strings.Fields(value)})
	case "fault":
		s.Faults = append(s.Faults, value)
	case "trouble":
		s.Troubles = append(s.Troubles, parseTrouble(value))
	case "room":
		var r Room
		// Callers have removed the control characters, and an escape must not bring one back.
		if json.Unmarshal([]byte(controlEscape.ReplaceAllString(value, "?")), &r) == nil {
			s.Rooms = append(s.Rooms, r)
		}
	default:
		s.Stats[name] = value
	}
}
