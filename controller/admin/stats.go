package admin

import (
	"cmp"
	"fmt"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/kvadapter"
)

// Stats emits the backend and cluster part of `stats attune`, as this controller sees them.
func (a *Server) Stats(emit func(string, any)) {
	shards := a.c.Shards()
	for _, st := range backendStats(shards) {
		emit("backend_"+st.Name, st.Value)
	}
	r := ReplicaStats(shards)
	emit("flushed_prefixes", r.Prefixes)
	emit("backend_missing", r.Gone-r.Mismatched)
	emit("backend_stale", r.Mismatched)
	if shards[0].remote() {
		emit("hot_bytes", r.HotBytes)
		emit("hot_hits", r.HotHits)
		emit("hot_misses", r.HotMisses)
		emit("hot_evictions", r.HotEvicted)
	}
	for _, server := range backendServers(shards) {
		emit("fleet_"+server.Addr, ServerLine(&server))
	}
	emit("item_memory_bytes", r.UsedBytes)
	if r.BackendBytes > 0 {
		emit("item_backend_bytes", r.BackendBytes)
	}
	if stay := unusedStay(shards); stay > 0 {
		emit("unused_item_stay_ms", stay.Milliseconds())
	}
	for _, b := range a.buffers(&r) {
		emit("buffer_bytes_"+b.Name, b.Bytes)
	}
	if warning := a.c.Settings().MemoryWarning; warning != "" {
		emit("memory_warning", warning)
	}
	if warning := a.c.Settings().CopiesWarning; warning != "" {
		emit("copies_warning", warning)
	}
	if failed := a.samples.recentlyFailed.Load(); failed > 0 {
		emit("recently_failed", failed)
	}
	a.clusterStats(emit)
}

// ServerLine describes a backend server in three fields: up or down, the number of failed requests, and the mean
// duration of a request in microseconds, which is 0 if there was no request.
func ServerLine(v *kvadapter.Server) string {
	state, mean, calls := "up", int64(0), uint64(0)
	if v.Down {
		state = "down"
	}
	for _, n := range v.Latency.Buckets {
		calls += n
	}
	if calls > 0 {
		mean = v.Latency.Sum.Microseconds() / int64(calls)
	}
	return fmt.Sprintf("%s %d %d", state, v.Errors, mean)
}

func (a *Server) clusterStats(emit func(string, any)) {
	st, ordered := a.orderedStatus()
	s, gossips := a.gossiping()
	health := "ok"
	if err := a.c.Ready(); err != nil {
		health = err.Error()
	}
	emit("health", health)
	if !ordered && !gossips {
		return
	}
	for _, f := range a.c.Cluster().Faults() {
		emit(fmt.Sprintf("fault_%d", f.ID), fmt.Sprintf("%v until %s", f, f.Until.UTC().Format(time.RFC3339)))
	}
	if ordered {
		orderedStats(st, emit)
	} else {
		gossipStats(s.Status(), emit)
	}
	if st, ok := a.repairs(); ok {
		repairStats(st, emit)
	}
	for _, m := range a.members() {
		line := fmt.Sprintf("%s %s %s %s %s", m.State, m.Role, cmp.Or(m.Listen, "-"), cmp.Or(m.Admin, "-"), cmp.Or(m.Lag, "-"))
		if gossips {
			line += " " + cmp.Or(m.Behind, "-") + " " + cmp.Or(m.Offset, "-")
		}
		emit("member_"+m.Name, line)
		if m.Version != "" {
			emit("version_"+m.Name, m.Version)
		}
		if m.ListenAlso != "" {
			emit("listen_also_"+m.Name, m.ListenAlso)
		}
	}
}

func repairStats(st consistency.RepairStatus, emit func(string, any)) {
	emit("store_waiting_bytes", st.Waiting)
	emit("store_not_taken", st.Lost)
	emit("store_asked_others", st.Asked)
	emit("store_repaired", st.Found)
	emit("store_evicted", st.Evicted)
	emit("fill_from", cmp.Or(st.Fill.From, "-"))
	emit("fill_looked", st.Fill.Looked)
	emit("fill_of", st.Fill.Of)
	emit("fill_lacking", st.Fill.Lacking)
	emit("fill_fetched", st.Fill.Fetched)
	emit("fill_passes", st.Fill.Passes)
	if st.Fill.Pending {
		emit("fill_pending", 1)
	}
	if st.Fill.Blocked != "" {
		emit("fill_blocked", st.Fill.Blocked)
	}
}

func orderedStats(st consistency.Status, emit func(string, any)) {
	emit("role", st.Role)
	emit("leader", cmp.Or(st.Leader, "-"))
	emit("term", st.Term)
	emit("commit_index", st.Commit)
	emit("applied_index", st.Applied)
	emit("last_index", st.Last)
	emit("lag", st.Commit-st.Applied)
	emit("log_bytes", st.LogBytes)
	emit("voters", st.Voters)
	emit("pending", st.Pending)
	emit("completed", st.Completed)
	emit("proposals", st.Proposals)
	emit("records", st.Records)
	emit("forwards", st.Forwards)
	emit("read_rounds", st.Rounds)
	emit("leader_changes", st.Terms)
	emit("unanchored_sessions", st.Unanchored)
	emit("refused_changes", st.Refused)
	emit("leaderless_ms", st.Leaderless.Milliseconds())
}

func gossipStats(st consistency.GossipStatus, emit func(string, any)) {
	alive, equal, lag, behind := 0, 0, uint64(0), uint64(0)
	for _, p := range st.Peers {
		if !p.Alive {
			continue
		}
		alive++
		if p.Equal {
			equal++
		}
		lag, behind = max(lag, p.Lag), max(behind, p.Behind)
	}
	emit("origin", fmt.Sprintf("%016x", st.ID))
	emit("changes", st.Seq)
	emit("peers", len(st.Peers))
	emit("peers_alive", alive)
	emit("peers_equal", equal)
	emit("lag", lag)
	emit("behind", behind)
	emit("tombstones", st.Tombstones)
	emit("collected_to", orNever(st.Collected))
	if st.Waits != "" {
		emit("collection_waits", st.Waits)
	}
	emit("clock_skew_ms", st.Skew.Milliseconds())
	emit("ring_bytes", st.RingBytes)
	emit("held_back", st.Held)
	emit("held_back_bytes", st.HeldBytes)
	emit("waiting_for_acks", st.Waiting)
	emit("changes_received", st.Received)
	emit("changes_applied", st.Applied)
	emit("changes_duplicate", st.Duplicates)
	emit("changes_dropped", st.Overflowed)
	emit("changes_too_far_ahead", st.TooFar)
	emit("resends", st.Resent)
	emit("reconciles", st.Reconciles)
	emit("reconcile_differing", st.Differing)
	emit("reconcile_repaired", st.Repaired)
	emit("cuts", st.Collections)
	emit("collected", st.Forgotten)
	emit("expelled", st.Expelled)
	emit("forwarded", st.Forwarded)
	emit("forwarded_here", st.Served)
	emit("forwards_refused", st.Refused)
	emit("forwards_unknown", st.Unknown)
}

func orNever(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return t.UTC().Format(time.RFC3339)
}
