package sim

import (
	"context"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/attunekv/attune/internal/resource/diskspace"
)

// disk is the condition of a machine's disk, which outlasts its controller. The zero value is healthy.
type disk struct {
	delay     atomic.Int64 // of each write, in nanoseconds
	uneven    atomic.Bool  // only every second write has the delay
	writes    atomic.Int64
	all       atomic.Int64 // counts all writes, and the probes of the file system
	hangs     atomic.Bool
	overQuota atomic.Bool            // writes fail, whatever is free
	free      atomic.Pointer[uint64] // nil: plenty
}

// Amounts of free space for fillDisk.
const (
	belowReserve = diskspace.Reserve - 1 // the writes of clients are rejected
	lastMiB      = 1 << 20               // pebble takes no values either
	noSpace      = 0                     // every write to a log or a state fails
)

// hangDisk blocks the writes to the logs and states of a machine, as a frozen file system does.
func (w *world) hangDisk(m *machine) {
	w.journal.note("the disk of %v hangs", m)
	m.disk.hangs.Store(true)
}

// fillDisk leaves some bytes free on the disk of a machine, whatever is written or removed.
func (w *world) fillDisk(m *machine, free uint64) {
	w.journal.note("the disk of %v has %d bytes left", m, free)
	m.disk.free.Store(&free)
}

// mendDisk ends all faults of a disk.
func (w *world) mendDisk(m *machine) {
	w.journal.note("the disk of %v is healthy", m)
	m.disk.delay.Store(0)
	m.disk.hangs.Store(false)
	m.disk.overQuota.Store(false)
	m.disk.free.Store(nil)
}

// mount is a disk as one process sees it. A killed process must end, so its disk is healthy.
type mount struct {
	*disk
	killed   *atomic.Bool
	stopping context.Context
}

var _ diskspace.Simulation = mount{}

func (d mount) Write() error {
	d.all.Add(1)
	spared := d.uneven.Load() && d.writes.Add(1)%2 == 0
	if !spared && !d.killed.Load() {
		time.Sleep(time.Duration(d.delay.Load()))
	}
	for stop := d.stopping.Done(); d.hangs.Load() && !d.killed.Load(); {
		select {
		case <-stop: // the clock may stand still until a killed process has ended
			stop = nil
		case <-time.After(50 * time.Millisecond):
		}
	}
	if free, _ := d.Free(); free == noSpace {
		return syscall.ENOSPC
	}
	if d.overQuota.Load() && !d.killed.Load() {
		return syscall.EDQUOT
	}
	return nil
}

func (d mount) Free() (uint64, bool) {
	if free := d.free.Load(); free != nil && !d.killed.Load() {
		return *free, true
	}
	return 16 << 30, true // the real figure would differ from run to run
}
