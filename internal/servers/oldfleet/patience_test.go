package oldfleet

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// stallingConn imitates a process that is stalled in one read or write, and then notices its deadline before its socket.
type stallingConn struct {
	net.Conn
	stallsNow func() bool
}

func (c stallingConn) Read(p []byte) (int, error) {
	if c.stallsNow() {
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Read(p)
}

func (c stallingConn) Write(p []byte) (int, error) {
	if c.stallsNow() {
		return 0, os.ErrDeadlineExceeded
	}
	return c.Conn.Write(p)
}

// answerDeletes is a healthy server at some distance.
func answerDeletes(c net.Conn) {
	defer c.Close()
	for lines := bufio.NewScanner(c); lines.Scan(); {
		time.Sleep(40 * time.Millisecond)
		response := "HD\r\n"
		if strings.HasPrefix(lines.Text(), "version") {
			response = "VERSION 1.6.40\r\n"
		}
		_, _ = io.WriteString(c, response)
	}
}

func TestStallOfThisProcessFailsNoRequest(t *testing.T) {
	for stalledCall := range 4 {
		synctest.Test(t, func(t *testing.T) {
			s := newServer("old:11211", defaultTimeout)
			defer s.close()
			calls := 0
			stallsNow := func() bool {
				calls++
				if calls != stalledCall+1 {
					return false
				}
				time.Sleep(500 * time.Millisecond)
				return true
			}
			s.dial = func(context.Context, string, string) (net.Conn, error) {
				near, far := net.Pipe()
				go answerDeletes(far)
				return stallingConn{near, stallsNow}, nil
			}
			if r := s.do(Delete, "k", Item{}); r.Err != nil || !r.Found || calls <= stalledCall {
				t.Errorf("with a stall in call %d of %d: found %v, %v", stalledCall+1, calls, r.Found, r.Err)
			}
		})
	}
}

func TestServerThatTricklesStillTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		go func() {
			for err := error(nil); err == nil; time.Sleep(time.Millisecond) {
				_, err = io.WriteString(far, "x")
			}
		}()
		c, began := &patientConn{Conn: near}, time.Now()
		_ = c.SetDeadline(began.Add(defaultTimeout))
		_, err := io.CopyN(io.Discard, c, 10_000)
		if took := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || took != defaultTimeout+secondLook {
			t.Errorf("%v after %v", err, took)
		}
		c.Close()
		time.Sleep(time.Second)
	})
}

func TestDialThatTimesOutIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := 0
		_, err := dialPatiently(t.Context(), defaultTimeout, func(ctx context.Context) (*conn, error) {
			dials++
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if err == nil || dials != 1 {
			t.Errorf("%d dials: %v", dials, err)
		}
	})
}
