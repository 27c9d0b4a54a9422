package server

import "time"

// awaitTurn begins a turn on the loop's own goroutine. It returns false instead if the loop has ended.
func (l *loop) awaitTurn() bool {
	l.env.AwaitResume()
	l.token <- struct{}{}
	if l.closed {
		return false
	}
	l.beginTurn()
	return true
}

// offerTurn is called by a lane of a trunk that has queued events and is about to wait for the network. If the loop has little to do, the
// lane takes the turn, which saves waking a goroutine and a thread. A busy loop works beside the lane instead, and lets others run.
func (l *loop) offerTurn() {
	if l.load.percent.Load() >= quietLoad || l.env.IsPaused() || !l.admitGuest() {
		l.wakeForEvents()
		return
	}
	l.unpolled = 0 // a poll has woken the lane
	l.beginTurn()
	l.finishTurn()
	l.dismissGuest()
}

func (l *loop) beginTurn() {
	l.needsNewTurn.Store(false)
	l.now = time.Now()
	l.noticePauses()
}

// finishTurn does the work of a turn that follows the events of sockets. It returns the time at which the responses were sent.
func (l *loop) finishTurn() (sent time.Time) {
	l.handleMail()
	l.sendGathered()
	if conf := l.env.InUse(); conf != l.conf { // a reload of auth-file replaces them, too
		l.conf = conf
		l.closeRevoked()
	}
	if l.now.Sub(l.lastSweep) > sweepEvery || l.env.Draining.Load() {
		l.lastSweep = l.now
		l.sweep()
		l.sendGathered()
	}
	sent = time.Now()
	l.flushTallies(sent)
	if l.load.add(l.now, sent) {
		l.balance()
	}
	l.setAlarm()
	return sent
}

// sendGathered sends all that has waited for the end of the turn.
func (l *loop) sendGathered() {
	l.sendBatches()
	for i, trunk := range l.written {
		trunk.Flush()
		l.written[i] = nil
	}
	l.written = l.written[:0]
}

// setAlarm has the loop take another turn, if a get may time out or there may be connections to sweep. An earlier
// alarm stays, as an idle turn now and then is cheaper than a change of the timer for each get.
func (l *loop) setAlarm() {
	due := l.readerDeadline()
	var sweep time.Time
	switch {
	case l.closed:
		if l.alarm != nil {
			l.alarm.Stop()
		}
		return
	case l.env.Draining.Load():
		sweep = l.now.Add(lastRead)
	case l.env.InUse().IdleTimeout > 0 && len(l.conns) > 0:
		sweep = l.now.Add(2 * sweepEvery)
	}
	if due.IsZero() || (!sweep.IsZero() && sweep.Before(due)) {
		due = sweep
	}
	soonEnough := l.due.After(l.now) && !due.Before(l.due)
	if due.IsZero() || soonEnough {
		return
	}
	l.due = due
	if l.alarm == nil {
		l.alarm = time.AfterFunc(time.Until(due), l.wake)
	} else {
		l.alarm.Reset(time.Until(due))
	}
}

// flushTallies adds the tallies of this turn to the counters, as if all responses of the turn had been sent now. One
// reading of the clock serves all of them, and is exact for the last response.
func (l *loop) flushTallies(now time.Time) {
	for _, lc := range l.served {
		lc.s.Finish(now.Sub(lc.since))
	}
	for i, lc := range l.served { // only now, as a connection may be listed twice
		l.moveIfDue(lc)
		l.served[i] = nil
	}
	l.served = l.served[:0]
}

// handleMail attaches connections, resumes those whose engine has responded, and handles the events of streams and pumps.
func (l *loop) handleMail() {
	m := l.takeMail(l.spare)
	for _, lc := range m.arrivals {
		l.attach(lc)
	}
	for i, lc := range m.answers {
		if i%maxTurn == 0 {
			l.prefetchAnswered(m.answers[i:min(i+maxTurn, len(m.answers))])
		}
		if lc.interrupted.Load() {
			l.flush() // a gathered response must not be written to a descriptor that is closed
			if l.serves(lc) {
				l.close(lc)
			}
		}
		if l.serves(lc) && lc.parked {
			lc.parked = false
			lc.active = l.now
			l.drive(lc)
		}
	}
	for _, lc := range m.events {
		if l.serves(lc) {
			l.handle(lc)
		}
	}
	l.spare = m.emptied()
}
