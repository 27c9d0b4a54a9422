package rawio

import (
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Transfer is one read or write on a non-blocking socket, and its result.
type Transfer struct {
	FD int
	B  []byte
	// Value and Tail follow B in a write, unless Value is nil. So a large value need not be copied.
	Value, Tail []byte
	N           int // bytes; -1 on an error
	Errno       syscall.Errno
}

// Len returns the number of bytes to write.
func (t *Transfer) Len() int { return len(t.B) + len(t.Value) + len(t.Tail) }

// Batch makes calls on many non-blocking sockets in one system call, io_submit. That is Linux's
// older asynchronous I/O, which is synchronous on such sockets: the calls are made in order,
// and all are complete when it returns (io_submit(2), and fs/aio.c of Linux). So no buffer is
// in use afterwards. A nil Batch makes the calls one by one.
type Batch struct {
	ctx     uintptr // the address of ring
	ring    *ring
	cbs     []iocb
	ptrs    []*iocb
	vectors [][3]unix.Iovec // parallel to cbs
}

// iocb, ring, event and their constants are defined as in linux/aio_abi.h and fs/aio.c.
type iocb struct {
	data     uint64
	_        uint64
	op       uint16
	_        int16
	fd       uint32
	buf, len uint64
	_        [3]uint64
}

const (
	opRead, opWrite, opWriteVector = 0, 1, 8

	ringMagic = 0xa10a10a1
	maxRing   = 1 << 20
)

// ring is the memory in which the kernel returns results. Reading them there saves another
// system call.
type ring struct {
	_, nr, head, tail          uint32
	magic, _, incompat, header uint32

	results [maxRing]event
}

type event struct {
	data uint64 // copied from iocb.data: the index of the Transfer
	_    uint64
	res  int64
	_    int64
}

// NewBatch returns a Batch that makes up to n calls at a time; more need several system calls.
// It fails if the system does not support io_submit, or has no capacity left for it
// (fs.aio-max-nr).
func NewBatch(n int) (*Batch, error) {
	b := new(Batch)
	if _, _, errno := syscall.Syscall(unix.SYS_IO_SETUP, uintptr(n), uintptr(unsafe.Pointer(&b.ctx)), 0); errno != 0 {
		return nil, os.NewSyscallError("io_setup", errno)
	}
	b.ring = *(**ring)(unsafe.Pointer(&b.ctx))
	if r := b.ring; r.magic != ringMagic || r.incompat != 0 || r.header != uint32(unsafe.Offsetof(r.results)) || r.nr > maxRing {
		b.Close()
		return nil, errors.New("unknown format of io_submit results")
	}
	b.cbs, b.ptrs = make([]iocb, n), make([]*iocb, n)
	b.vectors = make([][3]unix.Iovec, n)
	for i := range b.cbs {
		b.ptrs[i] = &b.cbs[i]
	}
	return b, nil
}

// Close frees the kernel's memory for b.
func (b *Batch) Close() { _, _, _ = syscall.Syscall(unix.SYS_IO_DESTROY, b.ctx, 0, 0) }

// Read calls [Read] for each Transfer.
func (b *Batch) Read(all []Transfer) { b.do(opRead, all) }

// Write calls [Write] for each Transfer.
func (b *Batch) Write(all []Transfer) { b.do(opWrite, all) }

func (b *Batch) do(op uint16, all []Transfer) {
	for len(all) > 0 {
		made := 0
		if b != nil && min(len(all), len(b.cbs)) > 1 {
			made = b.submit(op, all[:min(len(all), len(b.cbs))])
		}
		if made == 0 { // not batched, or the kernel rejected the first call: make it directly, to get its error
			all[0].do(op)
			made = 1
		}
		all = all[made:]
	}
}

// do makes the call by itself.
func (t *Transfer) do(op uint16) {
	switch {
	case op == opRead:
		t.N, t.Errno = Read(t.FD, t.B)
	case t.Value == nil:
		t.N, t.Errno = Write(t.FD, t.B)
	default:
		t.N, t.Errno = WriteSegments(t.FD, [][]byte{t.B, t.Value, t.Tail})
	}
}

// setVector makes call i write the three parts of t.
func (b *Batch) setVector(i int, t *Transfer) {
	cb, vector := &b.cbs[i], &b.vectors[i]
	for n, part := range [...][]byte{t.B, t.Value, t.Tail} {
		vector[n].Base = unsafe.SliceData(part)
		vector[n].SetLen(len(part))
	}
	cb.op, cb.buf, cb.len = opWriteVector, uint64(uintptr(unsafe.Pointer(vector))), uint64(len(vector))
}

// submit makes calls up to the first one that the kernel rejects, and returns their number.
func (b *Batch) submit(op uint16, all []Transfer) int {
	vectors := 0
	for i := range all {
		t := &all[i]
		b.cbs[i] = iocb{
			data: uint64(i), op: op, fd: uint32(t.FD),
			buf: uint64(uintptr(unsafe.Pointer(unsafe.SliceData(t.B)))), len: uint64(len(t.B)),
		}
		if t.Value != nil {
			b.setVector(i, t)
			vectors = i + 1
		}
	}
	n, _, errno := syscall.RawSyscall(unix.SYS_IO_SUBMIT, b.ctx, uintptr(len(all)), uintptr(unsafe.Pointer(unsafe.SliceData(b.ptrs))))
	clear(b.vectors[:vectors]) // they would keep the values from being collected
	if errno != 0 {
		return 0
	}
	head := b.ring.head
	for tail := atomic.LoadUint32(&b.ring.tail); head != tail; {
		r := &b.ring.results[head]
		if t := &all[r.data]; r.res < 0 {
			t.N, t.Errno = -1, syscall.Errno(-r.res)
		} else {
			t.N, t.Errno = int(r.res), 0
		}
		head++
		if head == b.ring.nr {
			head = 0
		}
	}
	atomic.StoreUint32(&b.ring.head, head)
	return int(n)
}
