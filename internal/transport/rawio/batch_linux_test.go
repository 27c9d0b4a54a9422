package rawio_test

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// socketPair returns two ends of a non-blocking socket.
func socketPair(t testing.TB) (a, b int) {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fds[0]); unix.Close(fds[1]) })
	return fds[0], fds[1]
}

func newBatch(t testing.TB, n int) *rawio.Batch {
	t.Helper()
	b, err := rawio.NewBatch(n)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(b.Close)
	return b
}

// TestBatch makes more calls than fit at a time, repeatedly, so that the ring of results wraps
// around: each socket receives what was written to it.
func TestBatch(t *testing.T) {
	b := newBatch(t, 4)
	const sockets = 11
	var from, to [sockets]int
	for i := range from {
		from[i], to[i] = socketPair(t)
	}
	for round := range 5000 {
		n := 1 + round%sockets
		var writes, reads []rawio.Transfer
		for i := range n {
			writes = append(writes, rawio.Transfer{FD: from[i], B: fmt.Appendf(nil, "%d to %d", round, i)})
			if (round+i)%3 == 0 {
				writes[i].Value, writes[i].Tail = []byte(" value"), []byte(" tail")[:round%2*5]
			}
			reads = append(reads, rawio.Transfer{FD: to[i], B: make([]byte, 32)})
		}
		b.Write(writes)
		b.Read(reads)
		for i := range n {
			w, r := writes[i], reads[i]
			if w.N != w.Len() || w.Errno != 0 || r.Errno != 0 || !bytes.Equal(r.B[:max(r.N, 0)], slices.Concat(w.B, w.Value, w.Tail)) {
				t.Fatalf("round %d, socket %d: wrote %d of %q (%v), read %d: %q (%v)", round, i, w.N, w.B, w.Errno, r.N, r.B, r.Errno)
			}
		}
	}
}

// TestBatchTellsEachResult has sockets in every state, with others behind them: no call blocks.
func TestBatchTellsEachResult(t *testing.T) {
	b := newBatch(t, 8)
	empty, _ := socketPair(t)
	gone, other := socketPair(t)
	unix.Close(other)
	full, _ := socketPair(t)
	for errno := syscall.Errno(0); errno == 0; {
		_, errno = rawio.Write(full, make([]byte, 32<<10))
	}
	partly, reader := socketPair(t)
	ready, last := socketPair(t)
	const none = 1 << 20 // not an open descriptor
	all := func(size int) []rawio.Transfer {
		fds := []int{empty, gone, full, partly, none, ready}
		out := make([]rawio.Transfer, len(fds))
		for i, fd := range fds {
			out[i] = rawio.Transfer{FD: fd, B: make([]byte, size)}
		}
		return out
	}
	rawio.Write(last, []byte("x"))
	got := all(8)
	b.Read(got)
	for i, want := range []rawio.Transfer{{N: -1, Errno: unix.EAGAIN}, {N: 0}, {N: -1, Errno: unix.EAGAIN}, {N: -1, Errno: unix.EAGAIN}, {N: -1, Errno: unix.EBADF}, {N: 1}} {
		if got[i].N != want.N || got[i].Errno != want.Errno {
			t.Errorf("read %d: %d, %v; want %d, %v", i, got[i].N, got[i].Errno, want.N, want.Errno)
		}
	}
	got = all(4 << 20)
	b.Write(got)
	for i, want := range []syscall.Errno{0, unix.EPIPE, unix.EAGAIN, 0, unix.EBADF, 0} {
		if got[i].Errno != want || (want == 0 && (got[i].N <= 0 || got[i].N == len(got[i].B))) {
			t.Errorf("write %d: %d, %v; want a part, or %v", i, got[i].N, got[i].Errno, want)
		}
	}
	if n, _ := rawio.Read(reader, make([]byte, 8<<20)); n <= 0 {
		t.Error("the bytes reported as written did not arrive")
	}
}

// TestBatchOverTCP uses TCP, as clients do.
func TestBatchOverTCP(t *testing.T) {
	b := newBatch(t, 8)
	a, c := pair(t)
	raw, err := rawio.Unwrap(a).(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(fd uintptr) {
		out := []rawio.Transfer{{FD: int(fd), B: []byte("one, ")}, {FD: int(fd), B: []byte("two")}}
		b.Write(out)
		if out[0].N != 5 || out[1].N != 3 {
			t.Errorf("wrote %+v", out)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	a.Close()
	var got bytes.Buffer
	if _, err := got.ReadFrom(c); err != nil || got.String() != "one, two" {
		t.Errorf("read %q, %v", &got, err)
	}
}

func BenchmarkBatch(bench *testing.B) {
	const n = 32
	var from, to [n]int
	for i := range from {
		from[i], to[i] = socketPair(bench)
	}
	writes, reads := make([]rawio.Transfer, n), make([]rawio.Transfer, n)
	for i := range n {
		writes[i] = rawio.Transfer{FD: from[i], B: make([]byte, 32)}
		reads[i] = rawio.Transfer{FD: to[i], B: make([]byte, 64)}
	}
	bench.Run("together", func(bench *testing.B) {
		b := newBatch(bench, n)
		for range bench.N {
			b.Write(writes)
			b.Read(reads)
		}
	})
	bench.Run("one by one", func(bench *testing.B) {
		for range bench.N {
			for i := range n {
				rawio.Write(from[i], writes[i].B)
			}
			for i := range n {
				rawio.Read(to[i], reads[i].B)
			}
		}
	})
}
