package curve

import (
	"fmt"
	"slices"

	"github.com/attunekv/attune/replica/policy"
)

// Estimate is the result for a keyspace, or for all of them.
type Estimate struct {
	Keyspace  string  `json:"keyspace"`        // its prefix
	GetRate   float64 `json:"gets_per_second"` // the mean over the time that the estimate covers
	MissRatio float64 `json:"miss_ratio"`      // of the real cache
	Causes    Causes  `json:"causes"`
	Curve     Curve   `json:"curve"`
}

// Causes are shares of the misses. Their sum is 1, or 0 without misses.
type Causes struct {
	NeverStored float64 `json:"never_stored"` // or not stored since the key entered the sample
	Expired     float64 `json:"expired"`
	Evicted     float64 `json:"evicted"` // or lost by a backend
	Deleted     float64 `json:"deleted"` // or flushed
}

// Curve is the miss ratio as a function of the memory or disk limit.
type Curve struct {
	Resource Resource `json:"resource"`
	Limit    int64    `json:"limit_bytes"` // on each controller; 0 means no limit
	Policy   string   `json:"policy"`
	Summary  string   `json:"summary"` // a sentence that interprets the points, or explains why there are none
	Points   []Point  `json:"points"`  // ascending
}

// Point is the share of the gets that miss with Factor times the present limit.
type Point struct {
	Factor    float64 `json:"factor"`
	Bytes     int64   `json:"bytes"`
	MissRatio float64 `json:"miss_ratio"`
}

// Why a curve has no points.
const (
	noGets           = "no curve: there were no gets in the last minutes"
	noHolder         = "no curve: no controller that holds the items takes part"
	noLimit          = "no curve: memory-limit is 0, so nothing is evicted"
	noEviction       = "no curve: eviction is none, so a full cache rejects writes"
	noValues         = "no curve: the values are in a backend whose size attune does not limit"
	tooFewKeys       = "no curve yet: the sample has too few keys"
	warming          = "no curve yet: the cache was full before the sample began"
	tooManyKeyspaces = "no curve: too many other keyspaces have one"
)

// tooEarly is the summary of a curve that shows no gain yet, but may later.
const tooEarly = "too early to tell: gets miss keys that are new, and a larger cache would still be filling"

// minKeys is how many keys a sample needs, unless it includes all keys.
const minKeys = 64

// None returns an estimate without data. The argument why becomes the summary of its curve.
func None(why string) Estimate {
	return Estimate{Curve: Curve{Resource: Memory, Summary: why, Points: []Point{}}}
}

// estimate returns the results of a simulation, which is nil before the first access.
func estimate(s *simulation, footprints []Footprint, now int64) Estimate {
	e := None(noHolder)
	var total period
	if s != nil {
		total = s.periods.total(now)
	}
	if total.gets > 0 {
		e.GetRate = total.gets / max(float64(now-total.began)/1000, 1)
		e.MissRatio = total.misses / total.gets
		e.Causes = total.shares()
	}
	if len(footprints) == 0 {
		return e
	}
	c := &e.Curve
	c.Policy, c.Limit = footprints[0].Policy, footprints[0].Limit
	for _, r := range footprints {
		c.Limit = min(c.Limit, r.Limit)
	}
	if footprints[0].Resource != "" {
		c.Resource = footprints[0].Resource
	}
	switch {
	case footprints[0].Resource == "":
		c.Summary = noValues
	case c.Limit == 0:
		c.Summary = noLimit
	case c.Policy == policy.None.String():
		c.Summary = noEviction
	case total.gets == 0:
		c.Summary = noGets
	case s.threshold < AllKeys && len(s.numbers) < minKeys && !s.farFromFull:
		c.Summary = tooFewKeys
	case s.warming():
		c.Summary = warming
	default:
		c.draw(total.missRatios())
		if total.stillFilling() {
			c.withholdVerdict()
		}
	}
	return e
}

// warming reports whether the real cache evicts while its simulation is far from full. The simulation then lacks the
// items that more memory would have kept.
func (s *simulation) warming() bool {
	used, limit := s.caches[present].Fill()
	return used < limit/2 && slices.ContainsFunc(s.footprints, func(r Footprint) bool { return r.Evicting })
}

// stillFilling reports whether the first misses of keys that the largest cache went on to keep are enough to matter. They
// are misses at every size, and it is not known yet whether these keys are read again.
func (p *period) stillFilling() bool {
	first := min(p.filled, p.causes[neverStored], p.misses)
	return matters(p.misses/p.gets, (p.misses-first)/p.gets)
}

// withholdVerdict replaces the summary of a drawn curve, unless that shows a gain already.
func (c *Curve) withholdVerdict() {
	if !matters(c.Points[present].MissRatio, c.Points[len(factors)-1].MissRatio) {
		c.Summary = tooEarly
	}
}

// shares returns the causes of the real misses.
func (p *period) shares() Causes {
	causes, explained := p.causes, 0.0
	for _, misses := range causes {
		explained += misses
	}
	// If the real cache has many more misses than the sample explains, they come from a few hot keys. They count as
	// never stored, because a hot key would hit if it had ever been stored.
	if explained < 0.75*p.misses {
		causes[neverStored] += p.misses - explained
		explained = p.misses
	}
	if explained == 0 {
		return Causes{}
	}
	return Causes{causes[neverStored] / explained, causes[expired] / explained, causes[evicted] / explained, causes[deleted] / explained}
}

// missRatios returns the miss ratio for each factor. The ratio never rises with more memory.
func (p *period) missRatios() (ratios [len(factors)]float64) {
	// A small difference between the real and the simulated misses is an error of the sample, which shrinks with the
	// misses. A larger one comes from hot keys, which miss at any size.
	simulated := p.simulated[present]
	sampleError := min(max(p.misses-simulated, -simulated/10), simulated/10)
	for i := range ratios {
		misses := p.misses + p.simulated[i] - simulated
		if p.simulated[i] < simulated {
			misses -= sampleError * (1 - p.simulated[i]/simulated)
		}
		ratios[i] = min(max(misses/p.gets, 0), 1)
	}
	for i := present + 1; i < len(ratios); i++ {
		ratios[i] = min(ratios[i], ratios[i-1])
	}
	for i := present - 1; i >= 0; i-- {
		ratios[i] = max(ratios[i], ratios[i+1])
	}
	return ratios
}

// draw sets the points and the summary.
func (c *Curve) draw(ratios [len(factors)]float64) {
	c.Points = make([]Point, len(factors))
	for i, factor := range factors {
		c.Points[i] = Point{factor, int64(factor * float64(c.Limit)), ratios[i]}
	}
	half, now, twice, fourfold := ratios[present-1], ratios[present], ratios[present+1], ratios[present+2]
	switch {
	case matters(now, twice):
		c.Summary = compare("twice the "+string(c.Resource), twice, now)
	case matters(now, fourfold):
		c.Summary = compare("four times the "+string(c.Resource), fourfold, now)
	case matters(half, now):
		c.Summary = fmt.Sprintf("more %s would not help; %s", c.Resource, compare("with half", half, now))
	default:
		c.Summary = fmt.Sprintf("more %s would not help now: %s of gets miss, also with half", c.Resource, percent(now, now < 0.02))
	}
}

// matters reports whether an operator would care about the difference between two miss ratios. The difference must be
// at least one percentage point, or at least both a tenth of the higher ratio and 0.1 percentage points.
func matters(higher, lower float64) bool {
	gain := higher - lower
	return gain >= 0.01 || gain >= max(higher/10, 0.001)
}

func compare(size string, then, now float64) string {
	fine := max(then-now, now-then) < 0.02
	return fmt.Sprintf("%s: %s of gets miss instead of %s", size, percent(then, fine), percent(now, fine))
}

func percent(ratio float64, fine bool) string {
	if fine {
		return fmt.Sprintf("%.1f %%", 100*ratio)
	}
	return fmt.Sprintf("%.0f %%", 100*ratio)
}

// Combine returns the estimate for a cluster whose controllers have that memory limit, in bytes. Keyspaces without a
// curve over memory miss the same at all sizes.
func Combine(keyspaces []Estimate, limit int64) Estimate {
	if len(keyspaces) == 1 {
		return keyspaces[0]
	}
	e := None(noGets)
	var total period
	var mostGets float64
	drawn, early := false, false
	for _, k := range keyspaces {
		misses := k.GetRate * k.MissRatio
		total.gets += k.GetRate
		total.misses += misses
		for why, share := range [numCauses]float64{k.Causes.NeverStored, k.Causes.Expired, k.Causes.Evicted, k.Causes.Deleted} {
			total.causes[why] += misses * share
		}
		if k.GetRate > mostGets {
			mostGets, e.Curve = k.GetRate, k.Curve
		}
		hasCurve := k.GetRate > 0 && k.Curve.Resource == Memory && len(k.Curve.Points) == len(factors)
		drawn = drawn || hasCurve
		early = early || (misses > 0 && slices.Contains([]string{tooEarly, warming, tooFewKeys}, k.Curve.Summary))
		for i := range factors {
			if hasCurve {
				total.simulated[i] += k.GetRate * k.Curve.Points[i].MissRatio
			} else {
				total.simulated[i] += misses
			}
		}
	}
	if total.gets > 0 {
		e.GetRate, e.MissRatio, e.Causes = total.gets, total.misses/total.gets, total.shares()
	}
	if drawn {
		e.Curve.Resource, e.Curve.Limit = Memory, limit
		e.Curve.draw(total.missRatios())
		if early {
			e.Curve.withholdVerdict()
		}
	}
	return e
}
