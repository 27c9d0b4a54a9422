package mux

// An event loop uses a stream as it does a non-blocking socket. These methods ignore the deadlines.

// notification is a call of [Stream.Notify] that is yet to be answered.
type notification struct {
	ready   func(inDelivery bool) // nil if there is none
	toWrite bool
}

// TryRead is like Read, but returns 0 and no error instead of waiting.
func (s *Stream) TryRead(b []byte) (int, error) {
	s.trunk.mu.Lock()
	defer s.trunk.mu.Unlock()
	return s.readLocked(b)
}

// TryWrite is like WriteAll, but takes only the bytes for which there is room now. They may wait until [Trunk.Flush] is called, so
// that the writes of several streams share a system call.
func (s *Stream) TryWrite(segments [][]byte) (int, error) {
	s.trunk.mu.Lock()
	defer s.trunk.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	size := sizeOf(segments)
	wrote := s.writeLocked(segments, size)
	if wrote == size && s.notification.toWrite {
		s.notification = notification{} // it would put s in line for room that it does not need
	}
	return wrote, nil
}

// Flush has all frames sent. If a lane is idle, the caller writes them itself, as far as the socket takes them. It does not wait.
func (t *Trunk) Flush() {
	t.mu.Lock()
	bulk := t.bulk
	t.mu.Unlock()
	t.main.flush()
	if bulk != nil {
		bulk.flush()
	}
}

// Notify calls ready once, as soon as TryRead has input or an error. If toWrite is set, it waits for TryWrite instead; other streams
// may then wait until the caller writes or closes. A further call replaces this one, and a complete TryWrite cancels a wait for room.
//
// ready must not block, nor use the trunk. inDelivery is set if a lane calls it for a frame that has arrived: see [Receiver].
func (s *Stream) Notify(toWrite bool, ready func(inDelivery bool)) {
	s.trunk.mu.Lock()
	defer s.trunk.mu.Unlock()
	s.notification = notification{ready, toWrite}
	if !toWrite && s.in.size == 0 {
		s.creditLocked(smallWindow / 2) // the writer may be waiting for it
	}
	s.wakeLocked(false)
}

// wakeLocked is called when a read or a write of s may be able to go on.
func (s *Stream) wakeLocked(inDelivery bool) {
	s.changed.Broadcast()
	if n := s.notification; n.ready != nil && s.isReadyLocked(n.toWrite) {
		s.notification = notification{}
		n.ready(inDelivery)
	}
}

func (s *Stream) isReadyLocked(toWrite bool) bool {
	switch {
	case s.err != nil:
		return true
	case toWrite:
		return s.seekRoomLocked()
	}
	return s.in.size > 0
}

// Unread returns how many bytes of input wait to be read, and whether more may follow.
func (s *Stream) Unread() (bytes int, open bool) {
	s.trunk.mu.Lock()
	defer s.trunk.mu.Unlock()
	return s.in.size, s.err == nil
}
