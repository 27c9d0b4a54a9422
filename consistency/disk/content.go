package disk

import (
	"fmt"
	"io"
)

// WriteHead writes the engine's header at the start of a state. The replica's state follows.
func WriteHead(w io.Writer, head []byte) error {
	_, err := w.Write(append(le.AppendUint32(nil, uint32(len(head))), head...))
	return err
}

// ReadHead reads the header that WriteHead wrote, and rejects one that is longer than most bytes.
func ReadHead(r io.Reader, most uint32) ([]byte, error) {
	var n [4]byte
	if _, err := io.ReadFull(r, n[:]); err != nil {
		return nil, noEOF(err)
	}
	size := le.Uint32(n[:])
	if size > most {
		return nil, fmt.Errorf("a state whose head has %d bytes was not written by this version of attune", size)
	}
	head := make([]byte, size)
	_, err := io.ReadFull(r, head)
	return head, noEOF(err)
}
