package cluster

import (
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// The parts that need no network.

func TestNothingStartsAfterTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		life := newLifetime()
		began := time.Now()
		if !life.start(func() { sleep.For(life.ctx, time.Hour) }) {
			t.Error("does not start")
		}
		life.end()
		if life.start(func() { t.Error("runs after the end") }) {
			t.Error("starts after the end")
		}
		life.wg.Wait()
		if time.Since(began) != 0 {
			t.Error("sleeps beyond the end")
		}
	})
}

func TestFaultEndsOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		life, self := newLifetime(), newIdentity(options("a"))
		self.advertised.Store(new(advertised))
		var fs faults
		fs.open(life, self.newTable(), self.log)
		if _, err := fs.start(Fault{Kind: FaultPause}, MaxFault); err != nil {
			t.Fatal(err)
		}
		time.Sleep(MaxFault - time.Nanosecond)
		if !fs.partitioned("b") {
			t.Error("it ended early")
		}
		time.Sleep(time.Nanosecond)
		synctest.Wait()
		if fs.active.Load() != nil {
			t.Error("it goes on")
		}
		life.end()
		if _, err := fs.start(Fault{Kind: FaultPause}, MaxFault); !errors.Is(err, ErrClosed) || fs.list() != nil {
			t.Errorf("after the end: %v, %v", fs.list(), err)
		}
	})
}

type closable struct {
	net.Conn
	closed bool
}

func (c *closable) Close() error {
	c.closed = true
	return nil
}

func TestConnsAreBoundedAndClosed(t *testing.T) {
	const maxConns = 100
	cs := newConns(newIdentity(Options{}).warnings, maxConns)
	all := make([]closable, maxConns+2)
	over, late := &all[maxConns], &all[maxConns+1]
	for i := range maxConns {
		if !cs.add(&all[i]) {
			t.Fatalf("rejected connection %d", i)
		}
	}
	if cs.add(over) || !over.closed {
		t.Error("one too many is open")
	}
	cs.identify(&all[0], connPeer{from: 7})
	cs.closeIf(func(p connPeer) bool { return p.from == 7 })
	if !all[0].closed || all[1].closed {
		t.Error("closed the wrong one")
	}
	cs.remove(&all[0])
	cs.close()
	if cs.add(late) || slices.ContainsFunc(all, func(c closable) bool { return !c.closed }) {
		t.Error("one is open after close")
	}
}
