package simnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

var nearIP, farIP = netip.MustParseAddr("127.9.0.1"), netip.MustParseAddr("127.9.0.2")

const farAddr = "127.9.0.2:7400"

// pair is two hosts with a stream between them.
type pair struct {
	*Net
	nearHost, farHost *Host
	near, far         net.Conn
}

func newPair(t *testing.T, seed uint64) *pair {
	p := &pair{Net: New(seed)}
	p.nearHost, p.farHost = p.Server(nearIP), p.Server(farIP)
	listener, err := p.farHost.Listen(farAddr)
	if err != nil {
		t.Fatal(err)
	}
	p.near, err = p.nearHost.Dial(t.Context(), farAddr)
	if err != nil {
		t.Fatal(err)
	}
	p.far, err = listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// receive reads from the far end for up to a second.
func (p *pair) receive() (string, error) {
	p.far.SetReadDeadline(time.Now().Add(time.Second))
	buf := make([]byte, 64)
	n, err := p.far.Read(buf)
	return string(buf[:n]), err
}

func TestStreamsKeepTheirOrderUnderLoss(t *testing.T) {
	digest := func(seed uint64) (sum uint64) {
		synctest.Test(t, func(t *testing.T) {
			p := newPair(t, seed)
			p.SetQuality(5*time.Millisecond, 0.3)
			var sent []byte
			for i := range byte(200) {
				p.near.Write([]byte{i})
				sent = append(sent, i)
			}
			got := make([]byte, len(sent))
			if _, err := io.ReadFull(p.far, got); err != nil || !bytes.Equal(got, sent) {
				t.Errorf("received %v, %v", got, err)
			}
			p.far.Write(got) // the digest has the time of this
			sum = p.Digest()
		})
		return sum
	}
	if first, again, other := digest(1), digest(1), digest(2); first != again || first == other {
		t.Errorf("digests %x and %x of one seed, and %x of another", first, again, other)
	}
}

func TestShortCutOnlyDelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 0)
		p.Cut(nearIP, farIP)
		io.WriteString(p.near, "late")
		if got, err := p.receive(); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("during the cut: %q, %v", got, err)
		}
		p.Heal()
		time.Sleep(BreakAfter)
		if got, err := p.receive(); got != "late" {
			t.Errorf("after the cut: %q, %v", got, err)
		}
	})
}

func TestLongCutBreaksStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 0)
		p.Cut(nearIP, farIP)
		io.WriteString(p.near, "lost")
		time.Sleep(BreakAfter + time.Millisecond)
		p.Heal()
		if got, err := p.receive(); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestKilledHostEndsStreamsAndDialsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 0)
		p.nearHost.Kill()
		if got, err := p.receive(); err != io.EOF {
			t.Errorf("read %q, %v", got, err)
		}
		if _, err := p.nearHost.Dial(t.Context(), farAddr); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial: %v", err)
		}
	})
}

func TestFrozenHostReceivesAfterItResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 0)
		p.farHost.Freeze(true)
		io.WriteString(p.near, "kept")
		time.Sleep(2 * BreakAfter)
		if got, err := p.receive(); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("while frozen: %q, %v", got, err)
		}
		p.farHost.Freeze(false)
		if got, err := p.receive(); got != "kept" {
			t.Errorf("afterwards: %q, %v", got, err)
		}
	})
}

func TestWriterWaitsForAFullWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 0)
		p.near.SetWriteDeadline(time.Now().Add(time.Second))
		if n, err := p.near.Write(make([]byte, 2*window)); n != window || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d bytes, %v", n, err)
		}
	})
}

func TestBlockedWriterNoticesAKillAfterTheCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, 1)
		p.Cut(nearIP, farIP)
		time.AfterFunc(time.Second, p.farHost.Kill)
		time.AfterFunc(2*time.Second, p.Heal)
		if _, err := p.near.Write(make([]byte, 3*window)); err == nil {
			t.Error("the write succeeds")
		}
	})
}
