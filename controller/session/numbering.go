package session

import (
	"math/rand/v2"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
)

// announcedClock is the source of [protocol.Announcement.Clock].
type announcedClock struct {
	began  time.Time
	origin uint64 // random, so that the time of another process is not taken for one of this process
}

func newAnnouncedClock() announcedClock { return announcedClock{time.Now(), rand.Uint64()} }

func (c *announcedClock) now() uint64 { return c.origin + uint64(time.Since(c.began).Milliseconds()) }

// timeOf returns when the clock had a reading, or the zero time if it never had.
func (c *announcedClock) timeOf(reading uint64) time.Time {
	elapsed := reading - c.origin
	if elapsed > c.now()-c.origin {
		return time.Time{}
	}
	return c.began.Add(time.Duration(elapsed) * time.Millisecond)
}

// Clock returns [protocol.Announcement.Clock].
func (c Inspection) Clock() uint64 { return c.s.clock.now() }

// numbering is the last [protocol.Numbering] of a connection.
type numbering struct {
	protocol.Numbering
	from int64 // the position in the input after it
	// hasMovedKey is set once a key of the attempt is found to have moved since the first attempt.
	hasMovedKey bool
	deferral    deferral
}

// beginNumbering is called between two batches, when a Numbering was consumed.
func (s *Session) beginNumbering(n protocol.Numbering) {
	if s.numbering == nil {
		s.numbering = new(numbering)
	}
	if !n.Continues {
		*s.numbering = numbering{}
		s.exec.Call.Session.Halted = false
		s.dispatch.positions.EndHalts()
	}
	s.numbering.Numbering, s.numbering.from = n, s.parsed()
	s.exec.FirstSent = s.clock.timeOf(n.FirstSent)
	s.dispatch.pass.Exit() // so that the dispatcher checks its writes
}

// number numbers a parsed command, if the last Numbering covers it. used is its size without the data block. A flush may be
// several writes, and gets no number.
func (p *pipeline) number(r *protocol.Request, used int) {
	n := p.numbering
	after := p.parsed() + int64(used) - n.from
	if after <= int64(n.Bytes) && r.Kind == protocol.Op && r.Op.Verb != attune.Flush {
		r.Number(&n.Numbering, uint32(after))
	}
}

// haltMixedRound is called when op has failed. The later commands of a mixed round may depend on it, or on its debt, so they are skipped.
func (s *Session) haltMixedRound(op *attune.Op) {
	if op.Numbered() && s.numbering.Mixed && !s.numbering.Repeat {
		s.exec.Call.Session.Halted = true
	}
}

// parsed returns how many bytes of the input are parsed.
func (p *pipeline) parsed() int64 { return p.total - int64(p.end-p.start) }

// lacksReceipts reports whether the shards that have the keys now may lack receipts of the current numbered write. An earlier
// attempt may have gone to another shard. And the receipts do not cover what a write does at the old fleet. Nor do they
// order a read with the writes of another shard.
//
// The commands up to end are routed together, so one moved key decides for all. It also does for the rest of their round, which
// must not overtake it.
func (d *dispatcher) lacksReceipts(end int) bool {
	sent := d.exec.FirstSent
	if d.old != nil || (d.commands.numbering.Mixed && d.gate.Table().Sharded()) {
		return true
	}
	if !d.gate.AnyKeyMovedSince(sent) {
		return false
	}
	for i := d.commands.next; i < end && !d.commands.numbering.hasMovedKey; i++ {
		r := &d.commands.work.batch[i]
		d.commands.numbering.hasMovedKey = r.Kind == protocol.Op && d.gate.KeyMovedSince(r.Op.Key.Text, sent)
	}
	return d.commands.numbering.hasMovedKey
}
