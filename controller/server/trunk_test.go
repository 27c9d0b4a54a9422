package server

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/test/attunetest"
)

func expect(t *testing.T, c net.Conn, commands, want string) {
	t.Helper()
	c.SetDeadline(time.Now().Add(attunetest.Patience))
	_, _ = io.WriteString(c, commands) // the read fails, too
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c, got); string(got) != want {
		t.Fatalf("%.60q gets %d bytes, %.60q, want %.60q: %v", commands, n, got[:n], want, err)
	}
}

// dialTrunk returns a function that opens a stream of a trunk with both lanes.
func dialTrunk(t *testing.T, srv *Server) (open func() *mux.Stream) {
	t.Helper()
	lane := func() mux.Conn {
		socket := mux.NewSocket(dial(t, srv))
		expect(t, socket, protocol.TrunkCommand, protocol.TrunkResponse)
		return mux.Conn{Conn: socket, Socket: socket}
	}
	windows := &budget.New(0).Replies
	windows.SetLimit(0) // a wide window would take a whole response
	first, err := mux.Dial(t.Context(), lane(), windows)
	if err != nil {
		t.Fatal(err)
	}
	trunk := first.Trunk()
	t.Cleanup(trunk.Wait)
	t.Cleanup(trunk.Abort)
	if err := trunk.Join(t.Context(), lane()); err != nil {
		t.Fatal(err)
	}
	return func() *mux.Stream {
		s, err := trunk.Open()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

func TestStreamsHaveTheirOwnLoginsAndCountAsConnections(t *testing.T) {
	for _, goroutines := range []bool{false, true} {
		cfg := testConfig()
		cfg.Hooks.Goroutines, cfg.MaxConns, cfg.AuthFile = goroutines, 3, authFile(t, "app:secret")
		srv := start(t, cfg)
		open := dialTrunk(t, srv)
		user, stranger := open(), open()
		expect(t, user, "set auth 0 0 10\r\napp secret\r\n", "STORED\r\n")
		expect(t, stranger, "get k\r\n", "CLIENT_ERROR unauthenticated\r\n")
		expect(t, open(), "get k\r\n", "ERROR Too many open connections\r\n")
		expect(t, stranger, protocol.TrunkCommand, protocol.TrunkResponse)
		if rest, err := io.ReadAll(stranger); len(rest) > 0 || err != nil {
			t.Errorf("a stream that asks for a trunk gets %q, %v", rest, err)
		}
		expect(t, user, "get k\r\n", "END\r\n")
	}
}

const anyReport, reportTaken = "report {}\r\n", protocol.ReportTaken + "\r\n"

func TestOnlySoManyStreamsReportWithoutCounting(t *testing.T) {
	t.Run("max-conns", func(t *testing.T) { testLimitOfReporters(t, 2, 0) })
	t.Run("max-conns-per-address", func(t *testing.T) { testLimitOfReporters(t, 100, 2) })
}

// testLimitOfReporters takes limits that admit two connections. The first stream of the trunk is one of them.
func testLimitOfReporters(t *testing.T, maxConns, perAddress int) {
	cfg := testConfig()
	cfg.MaxConns, cfg.MaxConnsPerAddress = maxConns, perAddress
	srv := start(t, cfg)
	open := dialTrunk(t, srv)
	counted := func(want int64) {
		t.Helper()
		attunetest.Eventually(t, "the connections are counted", func() bool { return srv.Stats().Open == want })
	}
	report := func() *mux.Stream {
		t.Helper()
		s := open()
		expect(t, s, anyReport+anyReport, reportTaken+reportTaken)
		return s
	}
	counted(1)
	first := report()
	second := report()
	counted(1)
	expect(t, first, "delete k\r\n", "CLIENT_ERROR")
	expect(t, second, "lru_crawler metadump all\r\n", "CLIENT_ERROR")

	beyond := open()
	expect(t, beyond, anyReport, reportTaken)
	if _, err := beyond.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("a stream beyond the limit has %v after its report", err)
	}
	counted(1)

	first.Close()
	attunetest.Eventually(t, "the place of a closed reporter is free", func() bool { return srv.counts.reporters.count() == 1 })
	expect(t, open(), anyReport+"mn\r\n", reportTaken+"CLIENT_ERROR")
	expect(t, open(), "mn\r\n", "MN\r\n")
	counted(2)
}

func TestDrainDoesNotWaitForAStreamOfReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.Listen, cfg.Hooks.Goroutines, cfg.DrainIdle, cfg.DrainTimeout = nil, true, time.Minute, time.Hour
		srv := start(t, cfg)
		socket := mux.NewSocket(dialPipe(srv))
		expect(t, socket, protocol.TrunkCommand, protocol.TrunkResponse)
		socket.SetDeadline(time.Time{})
		stream, err := mux.Dial(t.Context(), mux.Conn{Conn: socket, Socket: socket}, &budget.New(0).Replies)
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Trunk().Wait()
		defer stream.Trunk().Abort()
		expect(t, stream, anyReport, reportTaken)
		began := time.Now()
		err = srv.Drain(t.Context(), func(time.Time) {})
		if took := time.Since(began); err != nil || took > DrainGrace+2*time.Second { // the trunk outlasts its last stream
			t.Errorf("the drain ends after %v with %v", took, err)
		}
	})
}

// A trunk stays open for a second after its last stream, and no connection is counted meanwhile.
func TestTrunksWithoutStreamsAreLimited(t *testing.T) {
	cfg := testConfig()
	cfg.MaxConns = 2
	srv, began, accepted := start(t, cfg), time.Now(), 0
	for range 10 {
		socket := mux.NewSocket(dial(t, srv))
		expect(t, socket, protocol.TrunkCommand, protocol.TrunkResponse)
		first, err := mux.Dial(t.Context(), mux.Conn{Conn: socket, Socket: socket}, &budget.New(0).Replies)
		if err != nil {
			continue
		}
		accepted++
		t.Cleanup(first.Trunk().Wait)
		t.Cleanup(first.Trunk().Abort)
		_, _ = first.Trunk().Open() // it keeps this side open, and the server never learns of it
		expect(t, first, "mn\r\n", "MN\r\n")
		first.Close()
		attunetest.Eventually(t, "the stream has ended", func() bool { return srv.counts.open.count() == 0 })
	}
	if took := time.Since(began); accepted > cfg.MaxConns*(1+int(took.Seconds())) {
		t.Errorf("%d trunks were accepted in %v", accepted, took)
	}
}

func TestStalledStreamSpillsItsResponse(t *testing.T) {
	srv := start(t, testConfig())
	open, value := dialTrunk(t, srv), strings.Repeat("0123456789abc", 70_000)
	response := "VALUE k 0 910000\r\n" + value + "\r\nEND\r\n"
	stalled, other := open(), open()
	expect(t, stalled, "set k 0 0 910000\r\n"+value+"\r\n", "STORED\r\n")
	const workspace = session.InputSize + shard.BatchSize*unsafe.Sizeof(struct {
		protocol.Request
		op     attune.Op
		result attune.Result
	}{})
	b := srv.env.Budget
	b.Replies.SetLimit(-1)
	expect(t, stalled, "gat 0 k\r\ngat 0 k\r\n", "") // its value is a copy
	attunetest.Eventually(t, "the response has left the memory", func() bool {
		return b.Spill.Used() > 0 && b.Replies.Used() <= int64(unsentPiece+workspace)
	})
	expect(t, other, "get k\r\n", response)
	expect(t, stalled, "", response+response)
	attunetest.Eventually(t, "the file is empty", func() bool { return b.Spill.Used() == 0 })
}

func TestTrunksLeaveFewerSocketsToConnections(t *testing.T) {
	cfg := testConfig()
	cfg.MaxConns = 10
	limit := connLimit{srv: start(t, cfg)}
	var open func() *mux.Stream
	for range 3 {
		open = dialTrunk(t, limit.srv)
	}
	allows := func(conns int, when string) {
		attunetest.Eventually(t, when+", the limit is as expected", func() bool { return limit.forSockets() == conns })
	}
	allows(10, "with descriptors to spare")
	limit.sockets, limit.computed = 10, time.Now().Add(time.Hour) // so that it is not computed again
	allows(7, "with 4 sockets left beside 3 trunks and their first streams")
	var streams []*mux.Stream
	for range 4 {
		streams = append(streams, open())
		expect(t, streams[len(streams)-1], "mn\r\n", "MN\r\n")
	}
	allows(10, "with more streams than sockets of trunks")
	for _, s := range streams {
		s.Close()
	}
	allows(7, "after these streams")
}

// The session reads nothing more, as its client does not read.
func TestTrunkThatIgnoresItsWindowsIsEnded(t *testing.T) {
	srv := start(t, testConfig())
	expect(t, dial(t, srv), "set k 0 0 900000\r\n"+strings.Repeat("v", 900_000)+"\r\n", "STORED\r\n")
	c := dial(t, srv)
	expect(t, c, protocol.TrunkCommand, protocol.TrunkResponse)
	expect(t, c, "M0123456789abcdef", "M")
	gets := strings.Repeat("get k\r\n", 4000)
	frame := binary.BigEndian.AppendUint16(make([]byte, 8), uint16(len(gets))) // for the stream 0, without credit
	frame = append(frame, "\x00\x00"+gets...)
	_, _ = c.Write(bytes.Repeat(frame, 100)) // the trunk may end before
	if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the trunk is still open")
	}
	attunetest.Eventually(t, "the memory is free", func() bool { return srv.env.Budget.Allowances.Used() == 0 })
}

// Otherwise a large value would take a round trip for each small window.
func TestUploadIsAskedForWhenNoAllowanceIsLeft(t *testing.T) {
	srv := start(t, testConfig())
	srv.env.Budget.Allowances.SetLimit(0)
	lane := dial(t, srv)
	expect(t, lane, protocol.TrunkCommand, protocol.TrunkResponse)
	expect(t, lane, "M0123456789abcdef", "M")
	const line, expectsFlag = "set k 0 0 900000\r\n", 1 << 4
	frame := binary.BigEndian.AppendUint16(make([]byte, 8), uint16(len(line)))
	expect(t, lane, string(frame)+"\x00\x00"+line, "")
	var header [12]byte
	for header[11]&expectsFlag == 0 {
		if _, err := io.ReadFull(lane, header[:]); err != nil {
			t.Fatal(err)
		}
	}
	if until := binary.BigEndian.Uint32(header[4:]); until < 900_000 {
		t.Errorf("the controller asks for the input up to %d", until)
	}
}
