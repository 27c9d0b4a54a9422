package server

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/protocol"
)

// slowConn is a connection whose writes arrive after a delay.
type slowConn struct {
	net.Conn
	delay time.Duration
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(c.delay)
	return c.Conn.Write(b)
}

// streamsInABubble starts a server with two loops in simulated time, and returns so many streams of a trunk. Their frames take 2 ms.
func streamsInABubble(t *testing.T, count int) (*Server, []*mux.Stream) {
	cfg := testConfig()
	cfg.Listen, cfg.Threads, cfg.OpTimeout, cfg.Hooks.Goroutines = nil, 2, time.Second, true
	srv := startLoops(t, cfg)
	socket := mux.NewSocket(slowConn{dialPipe(srv), 2 * time.Millisecond})
	expect(t, socket, protocol.TrunkCommand, protocol.TrunkResponse)
	socket.SetDeadline(time.Time{})
	first, err := mux.Dial(t.Context(), mux.Conn{Conn: socket, Socket: socket}, &budget.New(0).Replies)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(first.Trunk().Wait)
	t.Cleanup(first.Trunk().Abort)
	var streams []*mux.Stream
	for range count {
		s, err := first.Trunk().Open()
		if err != nil {
			t.Fatal(err)
		}
		expect(t, s, "mn\r\n", "MN\r\n")
		streams = append(streams, s)
	}
	return srv, streams
}

func TestStreamsRefuseOnlyTheFirstWritesAfterAPause(t *testing.T) {
	const write, refusal = "set k 0 0 1\r\nv\r\n", "SERVER_ERROR this controller was stopped for some seconds; try again\r\n"
	synctest.Test(t, func(t *testing.T) {
		srv, streams := streamsInABubble(t, 3)
		inParts, early, late := streams[0], streams[1], streams[2]
		srv.pauses.Beat()
		time.Sleep(2 * time.Second) // without a beat, as if the process had not run
		resumed := time.Now()
		expect(t, inParts, "get a\r\n", "")
		time.Sleep(3 * time.Millisecond) // the trunk delivers the rest later
		expect(t, inParts, write, "END\r\n"+refusal)
		expect(t, inParts, write, "STORED\r\n")
		expect(t, early, write, refusal)
		expect(t, early, write, "STORED\r\n")
		if took := time.Since(resumed); took > settleTime/10 {
			t.Errorf("writes are executed after %v", took)
		}
		time.Sleep(settleTime)
		expect(t, late, write, "STORED\r\n")
	})
}

func TestBusyLoopPassesStreamsOnUntilItsLoadFalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, streams := streamsInABubble(t, 8)
		home, other := srv.loopFor(1), srv.loopFor(0)
		during := func(l *loop, do func()) {
			l.token <- struct{}{}
			defer func() { <-l.token }()
			do()
		}
		// run uses the streams for two periods, as if each command took so long at their home.
		run := func(cost time.Duration) (moved int) {
			for end := time.Now().Add(2 * loadPeriod); time.Now().Before(end); {
				for _, s := range streams {
					expect(t, s, "get k\r\n", "END\r\n")
					during(home, func() { home.load.busy += cost })
				}
			}
			synctest.Wait()
			during(other, func() { moved = len(other.conns) })
			return moved
		}
		if moved := run(time.Millisecond); moved != 0 {
			t.Errorf("a loop with half of its time to spare passes on %d streams", moved)
		}
		if moved := run(2 * time.Millisecond); moved < len(streams)/2 || moved == len(streams) {
			t.Errorf("a busy loop passes on %d of %d streams", moved, len(streams))
		}
		run(0)
		if moved := run(0); moved != 0 {
			t.Errorf("%d streams have not returned", moved)
		}
	})
}

// The turn began before the alarm was due, so it does not do the alarm's work.
func TestAlarmDuringATurnCausesAnotherTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.Listen, cfg.Threads, cfg.IdleTimeout, cfg.Hooks.Goroutines = nil, 1, time.Second, true
		srv := start(t, cfg)
		client := dialPipe(srv)
		defer client.Close()
		expect(t, client, "mn\r\n", "MN\r\n")
		synctest.Wait()
		l := srv.loopFor(0)
		l.queueEvent(l.conns[0])
		if !l.admitGuest() {
			t.Fatal("an idle loop admits no guest")
		}
		l.beginTurn()
		time.Sleep(time.Until(l.due))
		synctest.Wait()
		l.finishTurn()
		l.dismissGuest()
		time.Sleep(2 * cfg.IdleTimeout)
		if closed := srv.counts.idle.Load(); closed != 1 {
			t.Errorf("the idle timeout has closed %d connections", closed)
		}
	})
}

func TestStreamThatFillsItsLaneSendsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, streams := streamsInABubble(t, 1)
		synctest.Wait()
		home := srv.loopFor(1)
		home.token <- struct{}{}
		defer func() { <-home.token }()
		w := home.conns[len(streams)].wire
		rest, _, err := w.write([][]byte{make([]byte, 1<<20)})
		if len(rest) == 0 || err != nil {
			t.Fatalf("the first write leaves %d segments: %v", len(rest), err)
		}
		if _, _, err := w.write(rest); err != nil {
			t.Errorf("the rest has to wait for another turn: %v", err)
		}
	})
}
