package server

// The streams of a trunk begin on one loop, their home, so that commands which arrive together share a turn, a barrier and a write.
// But a proxy may need more than one core. So a busy loop passes streams to an idle one, and they return when the load falls.

// balance chooses the streams that are to move, by the load of the period that has just ended.
func (l *loop) balance() {
	if l.srv.counts.streams.Load() == 0 {
		return
	}
	own := l.load.at(l.now)
	var relief *loop
	if own > busyLoad {
		relief = l.idlestOther()
	}
	active := 0
	for _, lc := range l.conns {
		stream := lc.stream
		if stream == nil {
			continue
		}
		lc.moveTo = nil
		switch home := stream.trunk.home; {
		case relief != nil && l.now.Sub(lc.active) < loadPeriod:
			active++
			if active%2 == 0 {
				lc.moveTo = relief
			}
		case home != l && own+home.load.at(l.now) < quietLoad:
			lc.moveTo = home
		}
	}
}

// idlestOther returns the other loop with the least load, or nil if none is idle.
func (l *loop) idlestOther() (idlest *loop) {
	least := int32(idleLoad)
	for _, other := range l.srv.loops {
		if load := other.load.at(l.now); other != l && load < least {
			idlest, least = other, load
		}
	}
	return idlest
}

// moveIfDue passes a stream to the loop that balance has chosen, if it waits for input.
func (l *loop) moveIfDue(lc *loopConn) {
	if !l.serves(lc) || lc.moveTo == nil || lc.parked || lc.unsent != nil || l.env.Draining.Load() {
		return
	}
	to := lc.moveTo
	lc.moveTo = nil
	l.leave(lc)
	l.live--
	lc.loop.Store(to)
	if !to.post(lc) { // a drain has just ended it
		lc.loop.Store(l)
		l.attach(lc)
	}
}
