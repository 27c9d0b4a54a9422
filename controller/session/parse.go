package session

import (
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// parse fills the batch. more is true if parsing stopped for a reason other than a lack of input. A command with an
// incomplete data block is parsed again later, which is cheaper than keeping parser state.
func (s *Session) parse() (more bool, err error) {
	if s.big != nil {
		return s.continueUpload(), nil
	}
	for s.n < min(s.maxBatch, len(s.work.batch)) || s.extendBatch() {
		if s.n > 0 && changesRights(s.work.batch[s.n-1].Kind) {
			return true, nil
		}
		if s.skip > 0 {
			drop := min(s.skip, int64(s.end-s.start))
			s.start += int(drop)
			s.skip -= drop
			if s.skip > 0 {
				return false, nil
			}
		}
		if s.start == s.end {
			return false, nil
		}
		s.countIfLate()
		r := &s.work.batch[s.n]
		buf := s.work.in[s.start:s.end]
		if s.offersLogin {
			if stop, more := s.parseFirstSet(buf, r); stop {
				return more, nil
			}
		}
		r.Kind = protocol.Quit
		used, err := s.parser.Next(buf[:min(len(buf), InputSize)], r)
		if err != nil {
			s.start = s.end
			s.n++ // r is an error Reply to write before closing, or else still Quit
			return false, err
		}
		if used == 0 {
			if len(buf) >= InputSize || (s.end < len(s.work.in) && s.parser.Endless(buf)) {
				return false, errLongCommand
			}
			return false, nil
		}
		s.offersLogin = s.offersLogin && keepsOffer(r)
		if r.Kind == protocol.Quit && s.dispatch.cluster != nil {
			if n, isNumbering := r.Numbering(); isNumbering && s.n > 0 {
				return true, nil // a batch has only one
			} else if isNumbering {
				s.start += used
				s.beginNumbering(n)
				continue
			}
		}
		if r.Hint != nil {
			checkHint(r)
		}
		if s.numbering != nil {
			s.number(r, used)
		}
		if r.Body >= 0 {
			whole := used + r.Body + r.Trailer
			switch {
			case len(buf) >= whole:
				value := buf[used : used+r.Body : used+r.Body]
				if r.Body >= kvadapter.Large {
					value = append(make([]byte, 0, r.Body), value...)
				}
				s.parser.SetBody(r, value, buf[used+r.Body:whole])
				used = whole
			case r.Body < kvadapter.Large && whole <= InputSize:
				return false, nil // the rest of the command fits into the input buffer
			case s.n > 0:
				return true, nil // answer the batch first
			case s.ticket.Refused() && r.Kind == protocol.Op:
				s.start += used
				s.n, s.skip = 1, int64(r.Body+r.Trailer)
				return true, nil
			default:
				s.beginUpload(r, buf[used:])
				return false, nil
			}
		}
		s.start += used
		s.skip = r.Skip
		s.n++
		if r.Kind == protocol.Op && !shard.IsRead(&r.Op) {
			s.writesEnd = s.n
		}
	}
	return true, nil
}

// checkHint rejects a request whose P token cannot be obeyed.
func checkHint(r *protocol.Request) {
	rule, err := readrule.Rule{}.WithHint(r.Hint)
	switch {
	case r.Kind != protocol.Op:
	case err != nil:
		r.RejectHint(err.Error())
	case rule.Demands() && !shard.IsRead(&r.Op):
		r.RejectHint("with T this is a write, which has the level of its keyspace")
	}
}

var errLongCommand = errors.New("command longer than the input buffer")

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

// changesRights reports whether the command after one of that kind may have another namespace, or other rights.
func changesRights(kind protocol.Kind) bool { return kind == protocol.Login || kind == protocol.Report }
