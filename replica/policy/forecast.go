package policy

import (
	"math"
	"math/bits"
	"sync/atomic"

	"github.com/attunekv/attune/replica/index"
)

const (
	// ages is the number of classes of idle time: four for each doubling, from 1 ms to 99 days.
	ages = 128
	// learnEvery is the number of rounds between two updates of a forecast.
	learnEvery = 4
	// retention is the weight that earlier observations keep at an update. Their weight has halved once the memory
	// was filled three times.
	retention = 0.97
	// doubt is added to the observed items of a class, so that a single hit proves little.
	doubt = 2
	// optimism is the number of observed items at which the presumed density of a class is halved: see presume.
	optimism = 8
)

// forecast learns how many hits to expect of an item per time that it is kept, from its uses and its idle time. The
// idea comes from LHD (Beckmann, Chen, Cidon, NSDI 2018). So frequency counts under a load where it predicts hits,
// and not under a load that reads each item once. Items that sampling reaches late show whether it would pay to
// keep their class longer.
//
// Any goroutine may increment the counters of the cells. The lock of victims guards the rest.
type forecast struct {
	cells [index.MaxUses + 1][ages]cell

	learned uint64                           // the round of the last update
	density [index.MaxUses + 1][ages]float32 // hits per millisecond
}

// cell counts how many idle periods of one class ended in a hit, and how many in a removal.
type cell struct {
	hits, removals         atomic.Uint32 // since the last update
	pastHits, pastRemovals float32
}

// ageOf returns the class of an idle time.
func ageOf(idle uint64) int {
	if idle < 4 {
		return int(idle)
	}
	length := bits.Len64(idle)
	return min((length-2)*4+int(idle>>(length-3)&3), ages-1)
}

// startOf returns the shortest idle time of a class.
func startOf(age int) float32 {
	if age < 4 {
		return float32(age)
	}
	return float32(4+age%4) * widthOf(age)
}

// widthOf returns the number of milliseconds in a class.
func widthOf(age int) float32 { return float32(uint64(1) << max(age/4-1, 0)) }

func (f *forecast) cell(e *index.Entry, now uint64) *cell {
	return &f.cells[e.Uses()][ageOf(e.Idle(now))]
}

// update brings the densities up to date, if that is due.
func (f *forecast) update(round uint64) {
	due := float64((round - f.learned) / learnEvery)
	if due == 0 {
		return
	}
	f.learned = round
	// A follower counts without updating. If it becomes the leader, its counts get no more weight
	// than regular updates would have left them.
	past := math.Pow(retention, due)
	recent := (1 - past) / (1 - retention) / due
	for uses := range f.cells {
		for age := range f.cells[uses] {
			c := &f.cells[uses][age]
			c.pastHits = weigh(c.pastHits, past, &c.hits, recent)
			c.pastRemovals = weigh(c.pastRemovals, past, &c.removals, recent)
		}
		estimate(&f.cells[uses], &f.density[uses])
		if uses > 0 {
			f.presume(uses)
		}
	}
}

// presume raises the densities of items that were used before, in classes with few observations. Such items are
// presumed to be as good as items with fewer uses, and to be used again within their idle time. Otherwise the first
// items to reach a class would be evicted before they could have a hit there.
func (f *forecast) presume(uses int) {
	var reached float32
	for age := ages - 1; age >= 0; age-- {
		c := &f.cells[uses][age]
		reached += c.pastHits + c.pastRemovals
		presumed := max(f.density[uses-1][age], 1/(startOf(age)+1)) * optimism / (reached + optimism)
		f.density[uses][age] = max(f.density[uses][age], presumed)
	}
}

// weigh returns the weighted sum of a total and a counter, which it resets.
func weigh(total float32, totalWeight float64, counter *atomic.Uint32, counterWeight float64) float32 {
	sum := float64(total) * totalWeight
	if counter.Load() != 0 {
		sum += float64(counter.Swap(0)) * counterWeight
	}
	if sum < 0.01 { // negligible
		return 0
	}
	return float32(sum)
}

// estimate computes, for each class of idle time, the hits per millisecond that an item yields if it is kept for
// the optimal time.
func estimate(cells *[ages]cell, density *[ages]float32) {
	// The chance of a hit in a class is relative to the items that have reached the class. So an eviction is not
	// taken as evidence that no hit would have followed.
	var chance [ages]float32
	var reached float32
	end := 0 // no class from here on has hits
	for age := ages - 1; age >= 0; age-- {
		c := &cells[age]
		reached += c.pastHits + c.pastRemovals
		chance[age] = c.pastHits / (reached + doubt)
		if c.pastHits > 0 {
			end = max(end, age+1)
		}
	}
	clear(density[:])
	for from := range end {
		var hits, time float32
		waiting := float32(1)
		for age := from; age < end && waiting > 0.001; age++ {
			hits += waiting * chance[age]
			time += waiting * widthOf(age) * (1 - chance[age]/2)
			waiting *= 1 - chance[age]
			if hits > density[from]*time {
				density[from] = hits / time
			}
		}
	}
}
