package gossip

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
