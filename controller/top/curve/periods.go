package curve

// A period ends when it has lasted shortestPeriod and has enoughGets sampled gets, or else after longestPeriod. Both
// durations are in milliseconds. The results cover the last three periods, so they follow a heavy load quickly and
// still include enough gets under a light load.
const (
	shortestPeriod = 10_000
	enoughGets     = 4000
	longestPeriod  = 5 * 60_000
)

// periods holds the most recent periods, newest first.
type periods [3]period

// period counts the gets and misses of one interval of time.
type period struct {
	began   int64 // unix milliseconds
	sampled int   // gets

	gets, misses float64 // of all keys, in the real cache
	// These are the misses of the sample, scaled up to all keys: simulated counts them for each simulated cache, and
	// causes counts the misses of the real cache by cause.
	simulated [len(factors)]float64
	causes    [numCauses]float64
	// filled counts the new keys that were stored while the largest cache had room, scaled up likewise.
	filled float64
}

// current returns the period to count in. It starts a new period if the newest one has ended.
func (ps *periods) current(now int64) *period {
	newest := &ps[0]
	age := now - newest.began
	if age >= longestPeriod || (age >= shortestPeriod && newest.sampled >= enoughGets) {
		copy(ps[1:], ps[:])
		*newest = period{began: now}
	}
	return newest
}

// count counts a sampled get, which represents weight real gets.
func (p *period) count(o *outcome, weight float64) {
	p.sampled++
	if o.missed {
		p.causes[o.why] += weight
	}
	for i, missed := range o.misses {
		if missed {
			p.simulated[i] += weight
		}
	}
}

func (p *period) countReal(gets, misses uint64) {
	p.gets += float64(gets)
	p.misses += float64(min(misses, gets))
}

// total returns the sum of the periods that are recent enough.
func (ps *periods) total(now int64) (sum period) {
	for _, p := range ps {
		if now-p.began >= int64(len(ps))*longestPeriod {
			continue
		}
		sum.began = p.began
		sum.gets += p.gets
		sum.misses += p.misses
		sum.filled += p.filled
		for i := range p.simulated {
			sum.simulated[i] += p.simulated[i]
		}
		for i := range p.causes {
			sum.causes[i] += p.causes[i]
		}
	}
	return sum
}
