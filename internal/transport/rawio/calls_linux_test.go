package rawio_test

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/transport/rawio"
)

func TestWriteSegments(t *testing.T) {
	from, to := socketPair(t)
	segments := [][]byte{nil, []byte("head"), {}}
	for i := range 2 * rawio.MaxSegments {
		segments = append(segments, []byte{byte(i)})
	}
	want := bytes.Join(segments[:rawio.MaxSegments], nil)
	if n, errno := rawio.WriteSegments(from, segments); n != len(want) || errno != 0 {
		t.Fatalf("wrote %d bytes, want %d: %v", n, len(want), errno)
	}
	got := make([]byte, 2*len(want))
	n, _ := rawio.Read(to, got)
	if !bytes.Equal(got[:max(n, 0)], want) {
		t.Errorf("read %q, want %q", got[:max(n, 0)], want)
	}

	tooLarge := [][]byte{make([]byte, 32<<20), []byte("tail")}
	if n, errno := rawio.WriteSegments(from, tooLarge); n <= 0 || n >= len(tooLarge[0]) {
		t.Errorf("wrote %d bytes of more than the socket takes: %v", n, errno)
	}
	if _, errno := rawio.WriteSegments(from, tooLarge); errno != unix.EAGAIN {
		t.Errorf("to a full socket: %v", errno)
	}
}

func TestPeekTakesNothing(t *testing.T) {
	from, to := socketPair(t)
	if _, errno := rawio.Peek(to); errno != unix.EAGAIN {
		t.Errorf("an empty socket: %v", errno)
	}
	rawio.Write(from, []byte("ab"))
	if err := unix.Shutdown(from, unix.SHUT_WR); err != nil {
		t.Fatal(err)
	}
	if n, errno := rawio.Peek(to); n != 1 || errno != 0 {
		t.Errorf("a socket with input: %d, %v", n, errno)
	}
	if n, errno := rawio.Read(to, make([]byte, 3)); n != 2 {
		t.Errorf("read %d of 2 bytes afterwards: %v", n, errno)
	}
	if n, errno := rawio.Peek(to); n != 0 || errno != 0 {
		t.Errorf("a socket whose input has ended: %d, %v", n, errno)
	}
}
