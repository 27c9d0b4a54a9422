package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// Drain waits until all connections have ended, and then calls finish with the time at which the drain
// began. When DrainTimeout has passed or ctx ends, Drain cancels the context of all commands, and finish must then
// return as well. Drain returns an error if connections were closed with commands unanswered.
func (srv *Server) Drain(ctx context.Context, finish func(began time.Time)) error {
	srv.drainUntil.Store(time.Now().Add(srv.env.InUse().DrainTimeout).UnixNano())
	srv.linger(ctx)
	srv.env.Draining.Store(true)
	srv.env.Log.Info("draining", zap.Int64("connections", srv.counts.open.count()), zap.Stringer("timeout", srv.env.InUse().DrainTimeout))
	stop := context.AfterFunc(ctx, func() { srv.drainUntil.Store(time.Now().UnixNano()) })
	defer stop()
	srv.stopAccepting()

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		began := time.Now()
		srv.awaitLoops()
		srv.background.Wait()
		finish(began)
	}()
	for expired := false; ; {
		select {
		case <-ended:
			if aborted := srv.counts.aborted.Load(); aborted > 0 {
				return fmt.Errorf("drain: %d connections did not finish in time", aborted)
			}
			return nil
		case <-time.After(50 * time.Millisecond):
			if !expired && time.Now().After(srv.drainDeadline()) {
				expired = true
				srv.env.Cancel(errors.New("drain timed out"))
			}
		}
	}
}

// linger serves the open connections while clients use them. The memcache protocol cannot ask a client to reconnect, so
// the client loses no request only if it closes the connection itself.
func (srv *Server) linger(ctx context.Context) {
	idle := srv.env.InUse().DrainIdle
	if idle == 0 {
		return
	}
	srv.lingering.Store(true)
	srv.stopAccepting()
	srv.env.Log.Info("serving open connections until they are idle", zap.Int64("connections", srv.counts.open.count()))
	ctx, cancel := context.WithDeadline(ctx, srv.drainDeadline().Add(-time.Second)) // the last second is for the drain
	defer cancel()
	var read uint64
	for active := time.Now(); srv.counts.open.count() > 0 && time.Since(active) < idle && sleep.For(ctx, lastRead); {
		if now := srv.sessions.Totals()[session.BytesRead]; now != read {
			read, active = now, time.Now()
		}
	}
}

// awaitLoops returns when all loops have ended. env.Draining must be set.
func (srv *Server) awaitLoops() {
	srv.mu.Lock() // see delayDrain
	srv.stop()
	srv.mu.Unlock()
	srv.wakeLoops()
	for _, l := range srv.loops {
		<-l.done
	}
}

func (srv *Server) stopAccepting() {
	for _, l := range srv.listeners {
		l.Close()
	}
	srv.accepting.Wait()
}

// Close closes the listeners, and returns when all connections have ended.
func (srv *Server) Close() {
	srv.env.Draining.Store(true)
	srv.stopAccepting()
	srv.awaitLoops()
	srv.background.Wait()
	srv.logins.Close()
}
