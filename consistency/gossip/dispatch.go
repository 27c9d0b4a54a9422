package gossip

// frame dispatches a frame of another member, for any part of the engine.
func (h *owners) frame(from uint64, kind byte, body []byte) {
	switch kind {
	case frameForward, frameAnswer, frameTrace:
		switch {
		case h.k.drops(from, kind):
		case kind == frameForward:
			h.forward(from, body)
		case kind == frameTrace:
			h.announced(from, body)
		default:
			h.answered(from, body)
		}
	default:
		h.k.frame(from, kind, body)
		h.progress()
	}
}

// drops reports whether tombstone collection requires that a frame be dropped.
func (k *core) drops(from uint64, kind byte) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.gc.drops(from, kind)
}

// frame receives a frame of another member. The core may keep the body, which must not be
// modified. Frames of unknown kinds, or from controllers that are no members, are dropped.
func (k *core) frame(from uint64, kind byte, body []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.gc.drops(from, kind) {
		return
	}
	switch kind {
	case frameUpdates:
		k.updates(from, body)
	case frameDigest:
		k.digest(from, body)
	case frameFull:
		k.wantsFull(from)
	case frameCells, frameCellsOf, frameWant, frameRecords:
		k.rec.frame(from, kind, body)
	case frameMissing:
		k.missing(from, body)
	case frameGC:
		k.gc.frame(from, body)
	}
}
