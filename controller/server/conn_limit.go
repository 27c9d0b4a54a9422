package server

import (
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/resource/limits"
)

// connLimit is the limit of client connections, as one listener knows it. It depends on the shards of this controller,
// which are too many to count for each connection.
type connLimit struct {
	srv      *Server
	conns    int
	sockets  int            // the descriptors that connections and trunks may take
	settings *config.Config // those that conns was computed from
	computed time.Time
}

// current returns the limit. It follows the settings at once, and the shards within a second.
func (l *connLimit) current() int {
	settings := l.srv.env.InUse()
	if settings == l.settings && time.Since(l.computed) < time.Second {
		return l.conns
	}
	shards := 0
	for range l.srv.gate.Table().Serving() {
		shards++
	}
	l.sockets = settings.SocketsBesideShards(limits.OpenFiles(), shards)
	conns := min(settings.MaxConns, l.sockets)
	if conns < settings.MaxConns && conns != l.conns {
		l.srv.env.Log.Warn("accepting fewer clients than max-conns, as the logs of the shards need the open files; raise their limit with ulimit -n or LimitNOFILE",
			zap.Int("clients", conns), zap.Int("shards", shards))
	}
	l.conns = conns
	l.settings = settings
	l.computed = time.Now()
	return conns
}

// forSockets returns the limit for a connection that needs a descriptor. Each trunk has two sockets that do not count as
// connections, and each stream counts as a connection without having a socket.
func (l *connLimit) forSockets() int {
	conns, counts := l.current(), &l.srv.counts
	return min(conns, l.sockets-2*int(counts.trunks.Load())+int(counts.streams.Load()))
}
