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
	conns := settings.ConnsBesideShards(limits.OpenFiles(), shards)
	if conns < settings.MaxConns && conns != l.conns {
		l.srv.env.Log.Warn("accepting fewer clients than max-conns, as the logs of the shards need the open files; raise their limit with ulimit -n or LimitNOFILE",
			zap.Int("clients", conns), zap.Int("shards", shards))
	}
	l.conns = conns
	l.settings = settings
	l.computed = time.Now()
	return conns
}
