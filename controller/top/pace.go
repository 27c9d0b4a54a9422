package top

import (
	"sync/atomic"
	"time"
)

const (
	// These are the most samples taken per second, once the sampling rate has adapted to the load.
	commandSamples  = 2048
	evictionSamples = 256
	// exactBurst is how many events in a row are all sampled, however fast they come. After that, the rate is halved
	// whenever judgedAfter samples have come too fast.
	exactBurst  = 2048
	judgedAfter = 512
	maxOneIn    = 1 << 20
)

// pace chooses a sampling rate that bounds the samples per second, and so their processor time.
type pace struct {
	oneIn     atomic.Uint32 // one in oneIn events is sampled; a power of two
	perSecond float64       // the most samples per second

	began   time.Time // the start of the period in which samples are counted
	samples int
}

// count counts a sample, and reports whether that has changed oneIn.
func (p *pace) count(now time.Time) (changed bool) {
	p.samples++
	enough := judgedAfter
	if p.oneIn.Load() == 1 {
		enough = exactBurst
	}
	return p.samples >= enough && p.adapt(now)
}

// review adapts oneIn if samples have been rare, and reports whether that has changed it.
func (p *pace) review(now time.Time) (changed bool) {
	return now.Sub(p.began) >= time.Second && p.adapt(now)
}

// adapt ends a period. It at most doubles or halves oneIn, so that a load with pauses does not return to sampling
// every event after each pause.
func (p *pace) adapt(now time.Time) (changed bool) {
	allowed, samples := p.perSecond*now.Sub(p.began).Seconds(), float64(p.samples)
	p.began, p.samples = now, 0
	switch oneIn := p.oneIn.Load(); {
	case samples > allowed && oneIn < maxOneIn:
		p.oneIn.Store(2 * oneIn)
	case samples < allowed/3 && oneIn > 1: // the margin keeps a steady load from changing the rate back and forth
		p.oneIn.Store(oneIn / 2)
	default:
		return false
	}
	return true
}
