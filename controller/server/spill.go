package server

import (
	"bytes"
	"errors"
	"net"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/internal/transport/mux"
)

// A response usually shares a large value with the embedded backend, so a slow client costs little. But a value from
// an external backend or a peer is a copy, and so is ciphertext. Making reads wait for that memory would let a few slow
// clients stop all others. So beyond the budget for replies, such responses wait in the temporary file.

const (
	// unsentPiece is how much of a spilled response is in memory at a time.
	unsentPiece = 4 * spill.BlockData
	// slowStream is how long the client of a stream may read nothing before its response is spilled.
	slowStream = 100 * time.Millisecond
)

// spilled is the part of some responses that waits in the temporary file.
type spilled []*spill.Chunk

// spillRest moves all of unsent but its first piece to the temporary file, if the budget for replies is used up. It then releases the
// output, and returns that piece. Otherwise it returns nil.
func (s *session) spillRest(unsent [][]byte, to *spilled) (first []byte) {
	file := &s.env.Budget.Spill
	if s.env.Budget.Replies.Free() >= 0 || !file.Usable() {
		return nil
	}
	segments := net.Buffers(slices.Clone(unsent))
	piece := make([]byte, unsentPiece)
	n, _ := segments.Read(piece) // the only error is io.EOF
	first = bytes.Clone(piece[:n])
	for n, _ = segments.Read(piece); n > 0; n, _ = segments.Read(piece) {
		chunk := file.Put(piece[:n])
		if chunk == nil {
			to.free()
			return nil
		}
		*to = append(*to, chunk)
	}
	clear(unsent)
	s.out.release()
	s.awaitClient(unsentPiece)
	return first
}

// unspill removes the next piece of from, and returns it. After an error, the rest of the responses is lost.
func (s *session) unspill(from *spilled) ([]byte, error) {
	chunk := (*from)[0]
	piece, err := chunk.Read()
	if err != nil {
		s.env.Log.Error("a connection is closed, as its response is lost", zap.String("client", s.client.remote), zap.Error(err))
		return nil, err
	}
	chunk.Free()
	*from = (*from)[1:]
	return piece, nil
}

func (all *spilled) free() {
	for _, chunk := range *all {
		chunk.Free()
	}
	*all = nil
}

// writeOrSpill writes the output to a stream, and spills it if the client stalls.
func (s *session) writeOrSpill(stream *streamConn) (wrote int, err error) {
	var rest spilled
	defer rest.free()
	var piece []byte
	for unsent := s.out.take(); piece == nil; piece = s.spillRest(unsent, &rest) {
		n, err := stream.WriteUnlessStalled(unsent, slowStream)
		wrote += n
		if !errors.Is(err, mux.ErrStalled) {
			return wrote, err
		}
	}
	for err == nil {
		var n int
		n, err = stream.Write(piece)
		wrote += n
		if err != nil || len(rest) == 0 {
			break
		}
		piece, err = s.unspill(&rest)
	}
	return wrote, err
}
