package server

import (
	"bytes"
	"net"
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/spill"
)

// A response usually shares a large value with the embedded backend, so a slow client costs little. But a value from
// an external backend or a peer is a copy, and so is ciphertext. Making reads wait for that memory would let a few slow
// clients stop all others. So beyond the budget for replies, such responses wait in the temporary file.

// unsentPiece is how much of a spilled response is in memory at a time.
const unsentPiece = 4 * spill.BlockData

// holdUnsent is called when the socket has not accepted all of size bytes of responses. It charges them to the budget,
// or spills the rest.
func (lc *loopConn) holdUnsent(size int) {
	s := lc.s
	s.awaitClient(size)
	isCopy := lc.tls != nil || s.out.copied
	if isCopy && size > 2*unsentPiece && s.env.Budget.Replies.Free() < 0 && lc.spillUnsent(&s.env.Budget.Spill) {
		s.out.release()
		s.awaitClient(unsentPiece)
	}
}

// spillUnsent moves all of lc.unsent but its first piece to file, and reports whether it did.
func (lc *loopConn) spillUnsent(file *spill.File) bool {
	if !file.Usable() {
		return false
	}
	segments := net.Buffers(slices.Clone(lc.unsent))
	piece := make([]byte, unsentPiece)
	n, _ := segments.Read(piece) // the only error is io.EOF
	first := bytes.Clone(piece[:n])
	for n, _ = segments.Read(piece); n > 0; n, _ = segments.Read(piece) {
		chunk := file.Put(piece[:n])
		if chunk == nil {
			lc.freeSpilled()
			return false
		}
		lc.spilled = append(lc.spilled, chunk)
	}
	clear(lc.unsent)
	lc.unsent = [][]byte{first}
	return true
}

// unspill refills lc.unsent once it is sent. It returns false if the rest of the responses is lost.
func (lc *loopConn) unspill() bool {
	if len(lc.unsent) > 0 || len(lc.spilled) == 0 {
		return true
	}
	piece, err := lc.spilled[0].Read()
	if err != nil {
		lc.s.env.Log.Error("a connection is closed, as its response is lost", zap.String("client", lc.s.client.remote), zap.Error(err))
		return false
	}
	lc.spilled[0].Free()
	lc.unsent, lc.spilled = [][]byte{piece}, lc.spilled[1:]
	return true
}

func (lc *loopConn) freeSpilled() {
	for _, chunk := range lc.spilled {
		chunk.Free()
	}
	lc.spilled = nil
}
