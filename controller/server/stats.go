package server

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/controller/telemetry"
)

// Stats are the statistics of a server. Event counts are totals since the server started.
type Stats struct {
	Counters session.Totals
	// Open is the number of open connections. Accepted, Rejected and IdleClosed count the connections that were
	// accepted, rejected, and closed by idle-timeout.
	Open                           int64
	Accepted, Rejected, IdleClosed uint64
	// FullHandshakes counts the successful TLS handshakes that resumed no session, and FailedHandshakes those that
	// failed.
	FullHandshakes, FailedHandshakes uint64
	// Logins counts the successful logins, and FailedLogins the failed ones.
	Logins, FailedLogins uint64
}

// Stats returns the statistics of the server.
func (srv *Server) Stats() Stats {
	st := Stats{
		Open: srv.counts.open.count(), Accepted: srv.counts.accepted.Load(), Rejected: srv.counts.rejected.Load(), IdleClosed: srv.counts.idle.Load(),
		FullHandshakes: srv.handshakes.full.Load(), FailedHandshakes: srv.handshakes.failed.Load(),
		Counters: srv.sessions.Totals(),
	}
	st.Logins, st.FailedLogins = srv.logins.Totals()
	return st
}

// Since returns st with the counts of earlier subtracted, for the statistics that `stats reset` resets.
func (st Stats) Since(earlier Stats) Stats {
	for c := range st.Counters {
		st.Counters[c] -= earlier.Counters[c]
	}
	st.Accepted -= earlier.Accepted
	st.Rejected -= earlier.Rejected
	st.IdleClosed -= earlier.IdleClosed
	return st
}

// Counts returns the statistics that the web page shows.
func (srv *Server) Counts() telemetry.Counts {
	c := srv.sessions.Counts()
	c.Connections = srv.counts.open.count()
	return c
}

// ConnStats emits `stats conns`.
func (srv *Server) ConnStats(emit func(string, any)) {
	for i, l := range srv.listeners {
		p := strconv.Itoa(i + 1)
		emit(p+":addr", connAddr(l.Addr()))
		emit(p+":state", "conn_listening")
		emit(p+":secs_since_last_cmd", int64(time.Since(srv.env.Started)/time.Second))
	}
	srv.mu.Lock()
	conns := maps.Clone(srv.conns)
	srv.mu.Unlock()
	now := time.Now().Unix()
	for _, id := range slices.Sorted(maps.Keys(conns)) {
		c, p := conns[id], strconv.FormatUint(id, 10)
		emit(p+":addr", c.remote)
		emit(p+":listen_addr", c.local)
		emit(p+":state", "conn_read")
		emit(p+":secs_since_last_cmd", max(0, now-c.active.Load()))
	}
}
