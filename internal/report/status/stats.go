package status

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Line is a statistic as it is printed.
type Line struct{ Name, Value string }

// Emit receives a statistic.
type Emit func(name string, value any)

// EachStat calls fn for the fields that have the tag stat, in the struct to which part points. part may be a nil pointer.
// optional is set by the option omitzero.
func EachStat(part any, fn func(name string, optional bool, field reflect.Value)) {
	v := reflect.ValueOf(part).Elem()
	if !v.IsValid() {
		return
	}
	for field, value := range v.Fields() {
		if tag, ok := field.Tag.Lookup("stat"); ok {
			name, optional := strings.CutSuffix(tag, ",omitzero")
			fn(name, optional, value)
		} else if field.Anonymous {
			EachStat(value.Addr().Interface(), fn)
		}
	}
}

// tagged emits the fields of some parts that have the tag stat.
func (emit Emit) tagged(parts ...any) {
	for _, part := range parts {
		EachStat(part, func(name string, optional bool, field reflect.Value) {
			if !optional || !field.IsZero() {
				emit(name, column(field))
			}
		})
	}
}

// column formats a value. An empty one becomes a dash.
func column(value any) string { return cmp.Or(fmt.Sprint(value), "-") }

// Stats emits `stats attune`.
func (s *Summary) Stats(emit Emit) {
	emit.tagged(s, s.Map, s.External, s.Repairs, s.OldFleet)
	s.Condition.stats(emit)
	s.Storage.stats(emit)
	s.Routing.stats(emit)
	emit.tagged(s.Raft, s.Gossip)
	if s.Raft != nil {
		emit("lag", s.Raft.Commit-s.Raft.Applied)
	}
	if s.Gossip != nil {
		s.peerStats(emit)
	}
	s.memberStats(emit)
}

func (c *Condition) stats(emit Emit) {
	emit("health", cmp.Or(c.Health, "ok"))
	if c.Isolated {
		emit("isolated", "yes")
	}
	if len(c.FullKeyspaces) > 0 {
		emit("full_keyspaces", strings.Join(c.FullKeyspaces, " "))
	}
	for _, f := range c.Faults {
		emit(fmt.Sprint("fault_", f.ID), f.Text)
	}
}

func (s *Storage) stats(emit Emit) {
	for _, st := range s.BackendStats {
		emit("backend_"+st.Name, st.Value)
	}
	for _, store := range s.Stores {
		emit("fleet_"+store.Server, strings.Join(store.Brief().Columns(), " "))
	}
	for _, b := range s.Buffers {
		emit("buffer_bytes_"+b.Name, b.Bytes)
	}
	if s.FillPending && s.Repairs != nil {
		emit("fill_pending", 1)
	}
}

func (r *Routing) stats(emit Emit) {
	if len(r.Keyspaces) > 1 {
		for i, k := range r.Keyspaces {
			emit(fmt.Sprint("keyspace_", i+1), k.Setting)
		}
	}
	if r.Map != nil && r.Map.NoHashTags {
		emit("hash_tags", false)
	}
}

func (s *Summary) peerStats(emit Emit) {
	var alive, equal, lag, behind uint64
	for _, p := range s.Gossip.Peers {
		if !p.Alive {
			continue
		}
		alive++
		if p.Copy == Equal {
			equal++
		}
		lag, behind = max(lag, p.Lacks.N), max(behind, p.Ahead.N)
	}
	emit("collected_to", s.Gossip.CollectedTo())
	emit("peers", len(s.Gossip.Peers))
	emit("peers_alive", alive)
	emit("peers_equal", equal)
	emit("behind", behind)
	if s.Raft == nil { // otherwise the name is taken
		emit("lag", lag)
	}
}

// CollectedTo formats the horizon of tombstone collection.
func (g *Gossip) CollectedTo() string {
	if g.Collected.IsZero() {
		return "never"
	}
	return g.Collected.UTC().Format(time.RFC3339)
}

func (s *Summary) memberStats(emit Emit) {
	for _, m := range s.Members {
		emit("member_"+m.Name, strings.Join(s.ColumnsOf(&m), " "))
		if s.Raft != nil && s.Gossip != nil {
			emit("copy_"+m.Name, strings.Join(m.Comparison.Columns(), " "))
		}
		if m.Version != "" {
			emit("version_"+m.Name, m.Version)
		}
		if m.ListenAlso != "" {
			emit("listen_also_"+m.Name, m.ListenAlso)
		}
	}
}

// ColumnsOf returns the state, the role, the addresses and the lag of a member. Without a Raft group, Ahead and Clock follow.
func (s *Summary) ColumnsOf(m *Member) []string {
	columns := []string{column(m.State), column(m.Role), column(m.Listen), column(m.Admin), column(m.Lag)}
	if s.Raft == nil {
		columns = append(columns, column(m.Ahead), column(m.Clock))
	}
	return columns
}

// Columns formats the fields of c.
func (c *Comparison) Columns() []string {
	return []string{column(c.Copy), column(c.Lacks), column(c.Ahead), column(c.Clock)}
}

// ShardStats emits `stats shards`, which is empty without a map of shards.
func (c *Cluster) ShardStats(emit Emit) {
	if c.Shards != nil {
		emit.tagged(c.Shards)
		emit("replace_after", c.Own.ReplaceAfter.Duration())
	}
}

// TroubleStats emits `stats troubles`.
func (c *Cluster) TroubleStats(emit Emit) {
	for i, t := range c.Troubles {
		words := strings.Fields(fmt.Sprintln(t.Controller, t.Kind, t.Detail))
		emit(fmt.Sprint("trouble_", i+1), strings.Join(words, " "))
	}
	for i, r := range c.Rooms {
		text, _ := json.Marshal(r) // it has only texts and integers
		emit(fmt.Sprint("room_", i+1), string(text))
	}
}

// partSize is the most bytes in a value of `stats status`. Clients bound the length of a line.
const partSize = 4 << 10

// EncodedStats emits `stats status`, which is for attune show: the values together are c as JSON.
func (c *Cluster) EncodedStats(emit Emit) error { return EmitEncoded(c, emit) }

// EmitEncoded emits v as JSON, divided among the values part_1, part_2 and so on.
func EmitEncoded(v any, emit Emit) error {
	encoded, err := json.Marshal(v)
	for i, part := range slices.Collect(slices.Chunk(encoded, partSize)) {
		emit(fmt.Sprint("part_", i+1), string(part))
	}
	return err
}
