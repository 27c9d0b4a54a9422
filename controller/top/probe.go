package top

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/top/curve"
	"github.com/attunekv/attune/replica"
)

// Probe observes the commands of one session. The zero value is off. Attach, On and SetClient may always be called, the
// other methods only while it is on. It is used by one goroutine at a time.
type Probe struct {
	// Observe reads these for every command.
	sampler      *sampler // nil while it is off
	skip         int      // units of cost before the next sampled command
	selection    curve.Selection
	hits, misses uint32 // not yet added to space
	several      bool   // there is more than one keyspace

	spaces *[]*space
	space  *space // the keyspace of the last command
	stripe int
	oneIn  uint32    // the rate at which skip was drawn
	now    time.Time // of the current step

	address, user string
	timing        timing
}

// Attach turns the probe on or off to match the monitor. m may be nil. Probes that run on one core should have the
// same stripe.
func (p *Probe) Attach(m *Monitor, stripe int) {
	var s *sampler
	if m != nil {
		s = m.sampler.Load()
	}
	if s != p.sampler {
		*p = Probe{sampler: s, stripe: stripe % stripes, address: p.address, user: p.user}
	}
}

// On reports whether sampling is on.
func (p *Probe) On() bool { return p.sampler != nil }

// SetClient sets the address of the client, with or without a port, and the name of its user.
func (p *Probe) SetClient(address, user string) { p.address, p.user = hostOf(address), user }

// Step is called when the session begins or continues to execute commands.
func (p *Probe) Step(now time.Time) {
	p.now = now
	p.timing.resume(now)
	if spaces := p.sampler.spaces.Load(); spaces != p.spaces {
		p.spaces, p.several = spaces, len(*spaces) > 1
		p.enter((*spaces)[0])
	}
	p.selection = *p.space.selection.Load()
	if oneIn := p.sampler.window.commands.oneIn.Load(); oneIn != p.oneIn {
		p.oneIn = oneIn
		p.draw() // the distribution has no memory, so this biases nothing
	}
}

// enter makes sp the keyspace that gets are counted for.
func (p *Probe) enter(sp *space) {
	p.Flush()
	p.space, p.selection = sp, *sp.selection.Load()
}

// Flush adds the gets that the probe has counted to the counters of their keyspace.
func (p *Probe) Flush() {
	if p.hits > 0 {
		p.space.counters[p.stripe].hits.Add(uint64(p.hits))
	}
	if p.misses > 0 {
		p.space.counters[p.stripe].misses.Add(uint64(p.misses))
	}
	p.hits, p.misses = 0, 0
}

// costUnit is how many bytes of a value make a command as likely to be sampled as one more command. Otherwise a rare,
// large value would be missed or overrated.
const costUnit = 1024

func costOf(op *attune.Op, res *attune.Result) int {
	return 1 + int(uint(len(op.Value)+len(res.Item.Value))/costUnit)
}

// Observe is called with each executed op, whose key must already be hashed.
// clock is the time of the result, in unix milliseconds.
func (p *Probe) Observe(op *attune.Op, res *attune.Result, clock int64) {
	if p.several {
		if sp := spaceOf(*p.spaces, op.Key.Text); sp != p.space {
			p.enter(sp)
		}
	}
	if op.Verb == attune.Get {
		if isHit(res) {
			p.hits++
		} else if res.Status != attune.Failed {
			p.misses++
		}
	} else if op.Verb == attune.Flush {
		p.recordFlush(op, res, clock)
		return
	}
	p.skip -= costOf(op, res)
	if p.skip < 0 {
		p.sample(op, res)
	}
	if p.selection.Keys.Selects(op.Key.Hash[1]) {
		p.record(op, res, clock)
	}
}

// isHit reports whether a get has hit.
func isHit(res *attune.Result) bool { return res.Status == attune.Hit && !res.Absent }

// draw sets skip so that each unit of cost is sampled with the same probability.
func (p *Probe) draw() {
	p.skip = 0
	if p.oneIn > 1 {
		p.skip = int(rand.ExpFloat64() / -math.Log1p(-1/float64(p.oneIn)))
	}
}

// maxThinning bounds the thinning of small commands: every sample counts in the ranking of keys by commands, but only
// one in up to maxThinning counts in the other sketches. Ranking keys that are almost equally hot needs the most
// samples.
const maxThinning = 4

// sample counts a sampled command, weighted by the number of commands that it represents.
func (p *Probe) sample(op *attune.Op, res *attune.Result) {
	weight, thinning := float64(p.oneIn), min(p.oneIn, maxThinning)
	if cost := costOf(op, res); cost > 1 {
		weight, thinning = 1/(1-math.Pow(1-1/weight, float64(cost))), 1
	}
	c := counts{
		Commands: weight, Bytes: weight * float64(len(op.Key.Text)+len(op.Value)+len(res.Item.Value)),
		Size: max(res.Item.Size, len(op.Value)),
	}
	if op.Verb == attune.Get && res.Status != attune.Failed {
		c.Gets = weight
		if isHit(res) {
			c.Hits = weight
		}
	}
	p.sampler.window.addCommand(op.Key.Text, p.address, p.user, &c, thinning, p.now)
	p.oneIn = p.sampler.window.commands.oneIn.Load()
	p.draw()
}

// record records what a command did to a key of the sample.
func (p *Probe) record(op *attune.Op, res *attune.Result, clock int64) {
	a := curve.Access{Hash: op.Key.Hash[1], Time: p.now.UnixMicro(), Bytes: len(op.Key.Text) + res.Item.Size + int(replica.ItemOverhead)}
	if res.Item.Expires != 0 {
		a.TTL = max(res.Item.Expires-clock, 1)
	}
	as := func(kind curve.Kind) {
		a.Kind = kind
		p.sampler.recorder.Record(p.space.prefix, &a)
	}
	switch {
	case res.Status == attune.Failed:
	case op.Verb == attune.Get && isHit(res):
		if p.selection.Hits {
			as(curve.Hit)
		}
		if op.Mode.Has(attune.Retime) {
			as(curve.Touch)
		}
	case op.Verb == attune.Get:
		a.Key = op.Key.Text
		as(curve.Miss)
	case op.Verb == attune.Delete:
		// Record the delete even if the real cache had no item: a larger cache may have one.
		if res.Status != attune.Exists && op.Mode&(attune.Invalidate|attune.Clear) == 0 {
			as(curve.Delete)
		}
	case res.Status == attune.Stored || res.Status == attune.Counted:
		as(curve.Store)
	case res.Status == attune.Touched:
		as(curve.Touch)
	}
}

func (p *Probe) recordFlush(op *attune.Op, res *attune.Result, clock int64) {
	if res.Status != attune.Flushed {
		return
	}
	delay := max(attune.Deadline(op.Exptime, clock)-clock, 0)
	p.sampler.recorder.Record("", &curve.Access{Kind: curve.Flush, Time: p.now.UnixMicro(), TTL: delay, Key: op.Key.Text})
}
