package server

// holdUnsent is called when the socket has not accepted all of size bytes of responses. It charges them to the budget,
// or spills the rest.
func (lc *loopConn) holdUnsent(size int) {
	s := lc.s
	s.awaitClient(size)
	isCopy := lc.tls != nil || s.out.copied
	if !isCopy || size <= 2*unsentPiece {
		return
	}
	if first := s.spillRest(lc.unsent, &lc.spilled); first != nil {
		lc.unsent = [][]byte{first}
	}
}

// unspill refills lc.unsent once it is sent. It returns false if the rest of the responses is lost.
func (lc *loopConn) unspill() bool {
	if len(lc.unsent) > 0 || len(lc.spilled) == 0 {
		return true
	}
	piece, err := lc.s.unspill(&lc.spilled)
	if err != nil {
		return false
	}
	lc.unsent = [][]byte{piece}
	return true
}
