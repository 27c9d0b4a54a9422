package mux

import (
	"errors"
	"math"
	"time"

	"github.com/attunekv/attune/internal/transport/protonum"
)

// An offer of wide windows promises memory to any number of streams, and cannot be withdrawn from bytes in transit. So the side
// that has accepted a trunk makes none. It reserves memory first, and grants that to the trunk as an allowance.

const (
	// allowanceUnit is the unit of header.allowance, in bytes.
	allowanceUnit = 16 << 10
	// maxAllowance is about a wide window, and fits a header.
	maxAllowance = math.MaxUint8 * allowanceUnit
	// allowanceIdle is the time without use after which a recall ends an allowance.
	allowanceIdle = time.Second
)

var errOverrun = errors.New("the other side has sent more than its windows allow")

// lender is the accepting side's account of an allowance. The mutex of the trunk guards it.
type lender struct {
	reserves Memory // shared by all trunks; it counts unused and unread
	unused   int    // bytes that were granted, and have neither arrived nor been returned
	unread   int    // bytes beyond the windows that wait in streams, and their extra windows
}

// share returns how many further bytes the trunk may be granted. It may have half of what the others leave, so one whose streams
// are not read leaves room for them. An eighth of the reserves is never granted: see admitLocked.
func (l *lender) share() int {
	left := l.reserves.Free() - l.reserves.Limit()/8
	return (int(left) - l.unused - l.unread) / 2
}

// grant reserves a further allowance unless that would add little, and returns its size in units.
func (l *lender) grant() uint8 {
	more := min(l.share(), maxAllowance-l.unused)
	units := more / allowanceUnit
	if units <= 0 || more < l.unused/8 || !l.reserve(units*allowanceUnit) {
		return 0
	}
	l.unused += units * allowanceUnit
	return uint8(units)
}

// reserve counts bytes if they fit, and reports whether they did.
func (l *lender) reserve(bytes int) bool {
	l.reserves.Add(int64(bytes))
	if l.reserves.Free() < 0 {
		l.reserves.Add(-int64(bytes))
		return false
	}
	return true
}

// isShort reports whether idle trunks should return their allowances.
func (l *lender) isShort() bool { return l.reserves.Free() < l.reserves.Limit()/4 }

// settle takes what a frame spends and returns off the allowance. The caller must pass spent bytes to release in the end.
func (l *lender) settle(h header) (spent int, err error) {
	if h.has(borrows) {
		spent = int(h.size)
	}
	returned := int(h.allowance) * allowanceUnit
	if spent+returned > l.unused {
		return 0, errOverrun
	}
	l.unused -= spent + returned
	l.unread += spent
	if returned > 0 {
		l.reserves.Add(-int64(returned))
	}
	return spent, nil
}

// release frees the memory of bytes that were read or dropped.
func (l *lender) release(bytes int) {
	if bytes > 0 {
		l.unread -= bytes
		l.reserves.Add(-int64(bytes))
	}
}

// end frees the memory of the unused allowance.
func (l *lender) end() {
	l.reserves.Add(-int64(l.unused))
	l.unused = 0
}

// settleLocked applies a frame to the allowance, and answers it. It returns how many bytes of the frame were paid from that.
func (t *Trunk) settleLocked(h header) (borrowed int, err error) {
	if t.hasDialed() {
		t.sendAllowanceLocked(t.borrower.receive(h))
		return 0, nil
	}
	borrowed, err = t.lender.settle(h)
	if h.has(asks) {
		t.grantLocked()
	}
	return borrowed, err
}

func (t *Trunk) grantLocked() {
	if t.err == nil && t.peerProtocol >= protonum.Allowances {
		t.sendAllowanceLocked(t.lender.grant())
	}
}

func (t *Trunk) sendAllowanceLocked(units uint8) {
	if units > 0 {
		t.main.addHeaderLocked(header{allowance: units})
	}
}

// admitLocked checks that a stream of the accepting side may get the data of a frame that spends no allowance.
func (s *Stream) admitLocked(size int) error {
	outstanding, l := s.in.size+s.owed+size, &s.trunk.lender
	if size == 0 || outstanding <= smallWindow || size <= s.expecting {
		return nil
	}
	// A proxy of release 0.10.0 assumes medium windows until the first frame of this side has arrived there, and uses an extra
	// window until it learns of its withdrawal.
	if outstanding > max(mediumWindow, smallWindow+s.extra.largest) || !l.reserve(size) {
		return errOverrun
	}
	l.unread += size
	s.borrowed += size
	return nil
}

// borrower is the dialing side's account of an allowance. The mutex of the trunk guards it.
type borrower struct {
	unused   int       // bytes
	neededAt time.Time // when a stream has last filled its window
}

// receive takes what a frame grants. It returns how many units are to be given back. A grant wakes no stream: one that waits gets
// credit as soon as the other side reads it, and need not send more before.
func (b *borrower) receive(h header) (returned uint8) {
	b.unused = min(b.unused+int(h.allowance)*allowanceUnit, maxAllowance)
	if !h.has(recalls) || time.Since(b.neededAt) < allowanceIdle {
		return 0
	}
	units := b.unused / allowanceUnit
	b.unused -= units * allowanceUnit
	return uint8(units)
}
