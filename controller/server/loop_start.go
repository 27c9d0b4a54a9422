package server

import "context"

// OpenLoops starts the event loops. The gate must have its shards by then.
func (srv *Server) OpenLoops(context.Context) error {
	for i := range srv.env.Config.EventLoops() {
		l := srv.newLoop(i)
		if !srv.usesEpoll() {
			l.startWithBell()
		} else if err := l.startWithEpoll(srv.gate.Table().Root.Alone); err != nil {
			return err
		}
		srv.loops = append(srv.loops, l)
	}
	return nil
}

// startWithBell starts a loop without epoll, whose sockets all get pumps.
func (l *loop) startWithBell() {
	l.bell = make(chan struct{}, 1)
	go func() {
		defer close(l.done)
		for {
			if l.fallAsleep() {
				<-l.bell
			}
			if !l.awaitTurn() {
				return
			}
			l.finishTurn()
			<-l.token
		}
	}()
}
