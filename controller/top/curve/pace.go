package curve

const (
	// burst is how many accesses a simulation replays beyond its rate before its sample shrinks, so that a short
	// bulk load does not cost accuracy.
	burst = 32 << 10
	// calm is how many milliseconds a sample must have been much smaller than allowed before it grows again.
	calm = 60_000
)

// pace bounds the accesses that a simulation replays, and with them its processor time. It is a leaky bucket.
type pace struct {
	excess   float64 // accesses beyond the rate
	last     int64   // when the bucket last leaked
	began    int64   // the start of the period in which accesses are counted
	accesses float64
}

// charge counts an access, and shrinks the sample if there are too many.
func (s *simulation) charge(now int64) {
	p := &s.pace
	p.accesses++
	p.excess++
	if p.excess > burst {
		s.shrink(0.75, now)
		p.excess -= burst / 32 // the next step follows if the rate is still too high
	}
}

// allow drains the leaky bucket at perSecond accesses per second. It doubles the sample if the limits on accesses and
// keys would permit one four times as large.
func (s *simulation) allow(perSecond float64, now int64) {
	p := &s.pace
	p.excess = max(p.excess-perSecond*float64(max(now-p.last, 0))/1000, 0)
	p.last = now
	if now-p.began < calm {
		return
	}
	quiet := p.accesses < perSecond*float64(now-p.began)/1000/4
	p.began, p.accesses = now, 0
	if !quiet || s.threshold == AllKeys {
		return
	}
	s.dropUncached(now)
	if len(s.numbers) < s.keyLimit()/4 {
		s.threshold = min(2*s.threshold+1, AllKeys)
		s.resize()
	}
}
