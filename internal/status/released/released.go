// Package released converts between package status and the releases 9097e16 and c80b5aa. These have a call for each
// section instead of wire.CallStatus, and no `stats status`. Delete the package when neither can be a peer any more.
package released

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/status"
	"github.com/attunekv/attune/internal/wire"
)

// Calls has the section that each call of those releases fetches. Release 9097e16 has no rooms and no inventory.
var Calls = map[byte]status.Sections{
	wire.CallTroubles:  status.WithTroubles,
	wire.CallRooms:     status.WithRooms,
	wire.CallOffers:    status.WithOffers,
	wire.CallReport:    status.WithReport,
	wire.CallInventory: status.WithInventory,
}

// sectionOf returns a pointer to the field of c that is the response to a call.
func sectionOf(c *status.Controller, kind byte) any {
	switch kind {
	case wire.CallTroubles:
		return &c.Troubles
	case wire.CallRooms:
		return &c.Rooms
	case wire.CallOffers:
		return &c.Offers
	case wire.CallReport:
		return &c.Report
	}
	return &c.Inventory
}

// Response returns the response to a call. The request of each can be read as a [status.Copying].
func Response(c *status.Controller, kind byte) (any, error) {
	section := sectionOf(c, kind)
	if kind != wire.CallTroubles && reflect.ValueOf(section).Elem().IsNil() {
		return nil, errors.New("this controller is starting, or has no map of shards") // the peer would take null for empty
	}
	if kind != wire.CallReport {
		return section, nil
	}
	// Without these two, the peer would give this controller no shard with client-hashing.
	return struct {
		*status.Report
		KnowsClientHashing bool `json:"knows_client_hashing"`
		KnowsHashTag       bool `json:"knows_hash_tag"`
	}{c.Report, true, true}, nil
}

// Ask makes the calls for the sections of q at the same time. It fails only if all of them do.
func Ask(q status.Request, call func(kind byte, request, response any) error) (c status.Controller, err error) {
	kinds := slices.DeleteFunc(slices.Sorted(maps.Keys(Calls)), func(kind byte) bool { return !q.Wants(Calls[kind]) })
	errs := make([]error, len(kinds))
	var asking sync.WaitGroup
	for i, kind := range kinds {
		asking.Go(func() {
			section := sectionOf(&c, kind)
			errs[i] = call(kind, q.Copying, section)
			if errs[i] != nil {
				reflect.ValueOf(section).Elem().SetZero() // a part may have been decoded
			}
		})
	}
	asking.Wait()
	if slices.Contains(errs, nil) {
		return c, nil
	}
	return c, cmp.Or(errs...)
}

// StatSections are the arguments of the command stats whose responses [Cluster] needs.
var StatSections = []string{"attune", "shards", "troubles"}

// Cluster reads as much of a cluster from statistics as attune show prints.
func Cluster(stats []status.Line) *status.Cluster {
	values := make(map[string]string)
	for _, st := range stats {
		values[st.Name] = status.Printable(st.Value)
	}
	c := &status.Cluster{Own: summaryOf(values), Shards: partWith[status.Shards]("shards_short", values)}
	own := &c.Own
	for _, st := range stats {
		value := values[st.Name]
		switch kind, name, _ := strings.Cut(status.Printable(st.Name), "_"); kind {
		case "member":
			own.Members = append(own.Members, memberOf(name, value, values["version_"+name]))
		case "fleet":
			s := status.ServerOf(name, value)
			own.Stores = append(own.Stores, status.Store{Server: s.Addr, Down: s.Down, Errors: s.Errors, Mean: s.Mean})
		case "buffer":
			size, _ := strconv.ParseInt(value, 10, 64)
			own.Buffers = append(own.Buffers, status.Buffer{Name: strings.TrimPrefix(name, "bytes_"), Bytes: size})
		case "keyspace":
			own.Keyspaces = append(own.Keyspaces, status.LocalKeyspace{Setting: value})
		case "fault":
			own.Faults = append(own.Faults, status.Fault{Text: value})
		case "trouble":
			words := append(strings.SplitN(value, " ", 3), "", "")
			c.Troubles = append(c.Troubles, status.Trouble{Controller: words[0], Kind: status.TroubleKind(words[1]), Detail: words[2]})
		case "room":
			var r status.Room
			if status.Decode([]byte(st.Value), &r) == nil {
				c.Rooms = append(c.Rooms, r)
			}
		}
	}
	if c.Rooms == nil && own.Stores != nil { // release 9097e16 lists only its own servers
		r := status.Room{Controller: own.Name, Limit: status.ServersLimit}
		for _, store := range own.Stores {
			r.Servers = append(r.Servers, store.Brief())
		}
		c.Rooms = []status.Room{r}
	}
	return c
}

// summaryOf reads the statistics that have fixed names.
func summaryOf(values map[string]string) (s status.Summary) {
	scan(&s, values)
	s.Raft = partWith[status.Raft]("voters", values)
	s.Gossip = partWith[status.Gossip]("origin", values)
	s.Repairs = partWith[status.Repairs]("fill_from", values)
	s.External = partWith[status.External]("hot_bytes", values)
	s.Map = partWith[status.Map]("routed_commands", values)
	if s.Gossip != nil {
		s.Gossip.Collected, _ = time.Parse(time.RFC3339, values["collected_to"]) // zero for "never"
	}
	if values["health"] != "ok" {
		s.Health = values["health"]
	}
	s.ServersDown = strings.HasPrefix(s.Health, "all backend servers of the cluster are down")
	s.Isolated = values["isolated"] != ""
	s.Sharded = s.Map != nil || s.Shards > 1
	replaceAfter, _ := time.ParseDuration(values["replace_after"])
	s.ReplaceAfter = status.MillisOf(replaceAfter)
	return s
}

// partWith reads a part of a status if one of its statistics is there, and else returns nil.
func partWith[T any](name string, values map[string]string) *T {
	if values[name] == "" {
		return nil
	}
	part := new(T)
	scan(part, values)
	return part
}

// scan sets the fields that have the tag stat. What is missing or malformed stays zero.
func scan(part any, values map[string]string) {
	status.EachStat(part, func(name string, _ bool, field reflect.Value) {
		if field.Kind() != reflect.String {
			_, _ = fmt.Sscan(values[name], field.Addr().Interface())
		} else if values[name] != "-" {
			field.SetString(values[name])
		}
	})
}

func memberOf(name, columns, version string) status.Member {
	m := status.Member{Name: name, Version: version}
	var lag, ahead, clock []byte
	_, _ = fmt.Sscan(columns, &m.State, &m.Role, &m.Listen, &m.Admin, &lag, &ahead, &clock)               // a Raft group lacks the last two
	_ = errors.Join(m.Lag.UnmarshalText(lag), m.Ahead.UnmarshalText(ahead), m.Clock.UnmarshalText(clock)) // they never fail
	return m
}
