package index

// This file finds expired items without reading the others. The index, each segment and each page have a time before which
// none of their items expires. A change only lowers these bounds. A pass that finds a page due raises them again.

// bounds are those of a page. The pages of a segment form a Fenwick tree: page n, counted from 1, also has the bound of the
// span(n) pages that end with it. So the next page that is due is found in logarithmic time.
type bounds struct{ own, span uint64 }

func span(n int) int { return n & -n }

// due returns the time from which the item of e may be removed as expired, or MaxTime.
func (e *Entry) due() uint64 {
	switch {
	case e.Expires() == 0 || e.Bare():
		return MaxTime
	case e.Claims(0):
		return TimeOf(e.version) + claimTime
	}
	return e.Expires()
}

func firstDue(entries []Entry) uint64 {
	first := uint64(MaxTime)
	for i := range entries {
		first = min(first, entries[i].due())
	}
	return first
}

// lowerBounds notes the expiry of the entry at position i.
func (s *Segment) lowerBounds(i uint32) {
	due := s.At(i).due()
	if due == MaxTime {
		return
	}
	s.soonest = min(s.soonest, due)
	n := int(i/PageLen) + 1
	if n > len(s.pages) || s.pages[n-1].own <= due {
		return
	}
	s.pages[n-1].own = due
	for ; n <= len(s.pages) && s.pages[n-1].span > due; n += span(n) {
		s.pages[n-1].span = due
	}
}

// renewBounds makes the bound of page n exact, and updates those that follow from it.
func (s *Segment) renewBounds(n int) {
	if len(s.pages) == 0 {
		s.soonest = firstDue(s.few[:s.n])
		return
	}
	if n <= len(s.pages) { // else removals have released it
		used := min(max(int(s.n)-(n-1)*PageLen, 0), PageLen)
		s.pages[n-1].own = firstDue(s.pages[n-1].entries[:used])
	}
	for ; n <= len(s.pages); n += span(n) {
		p := s.pages[n-1]
		was := p.span
		p.span = min(p.own, s.boundOf(n-span(n), n-1))
		if p.span == was {
			return
		}
	}
}

// boundOf returns the bound of the pages after the one numbered after, up to last. They must consist of whole spans.
func (s *Segment) boundOf(after, last int) uint64 {
	bound := uint64(MaxTime)
	for n := last; n > after; n -= span(n) {
		bound = min(bound, s.pages[n-1].span)
	}
	return bound
}

// lastDue returns the last page up to n that is due at a time, or 0. The entries of a segment without pages count as page 1.
func (s *Segment) lastDue(n int, at uint64) int {
	if s.soonest > at {
		return 0
	}
	if len(s.pages) == 0 {
		return min(n, 1)
	}
	for n = min(n, len(s.pages)); n > 0; {
		switch p := s.pages[n-1]; {
		case p.span > at:
			n -= span(n)
		case p.own > at:
			n--
		default:
			return n
		}
	}
	s.soonest = s.boundOf(0, len(s.pages))
	return 0
}

// Soonest returns a time before which no item expires. It is not valid between BeginExpired and the end of that pass.
func (x *Index) Soonest() uint64 { return x.soonest.Load() }

// maxRenewals limits the pages that one call of NextDue reads.
const maxRenewals = 1024

// NextDue returns a time before which no item expires. It renews the bounds that are due at a time, so the result is later than
// that unless an item has expired, or the bounds are too many for one call.
func (x *Index) NextDue(at uint64) uint64 {
	next, left := uint64(MaxTime), maxRenewals
	for i := range x.segs {
		s := &x.segs[i]
		s.Lock()
		for last := 0; left > 0; left-- {
			n := s.lastDue(max(len(s.pages), 1), at)
			if n == 0 || n == last { // a page that stays due has an expired item
				break
			}
			s.renewBounds(n)
			last = n
		}
		next = min(next, s.soonest)
		s.Unlock()
	}
	return next
}

// BeginExpired moves p to the beginning, for [Index.WalkExpired]. An index has one such pass at a time.
func (x *Index) BeginExpired(p *Pass) {
	p.Seek(0)
	x.soonest.Store(MaxTime)
}

// WalkExpired is like Walk, but visits only the entries of the segment's next page that may have an item which is expired at a time.
func (x *Index) WalkExpired(p *Pass, at uint64, visit Visitor) (visited int) {
	s := &x.segs[p.segment]
	s.Lock()
	defer s.Unlock()
	n := max(len(s.pages), 1)
	if p.pos != 0 {
		n = int(p.pos / PageLen)
	}
	n = s.lastDue(n, at)
	p.pos = uint32(max(n-1, 0)) * PageLen
	if n > 0 {
		for i := min(p.pos+PageLen, s.n); i > p.pos; i-- {
			visit(s, s.At(i-1), i-1)
			visited++
		}
		s.renewBounds(n)
	}
	if p.pos == 0 {
		lower(&x.soonest, s.soonest)
		p.segment++
	}
	return visited
}

// renewingBounds returns a Visitor that calls visit, and renews the bounds that are due. Otherwise all of them would lapse
// while a cache has room, and its first evictions would have to read the whole index.
func (x *Index) renewingBounds(visit Visitor) Visitor {
	at := x.Reached()
	return func(s *Segment, e *Entry, i uint32) {
		visit(s, e, i)
		n := int(i/PageLen) + 1
		if i%PageLen == 0 && n <= len(s.pages) && s.pages[n-1].own <= at {
			s.renewBounds(n)
		}
	}
}
