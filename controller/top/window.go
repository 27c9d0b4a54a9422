package top

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/top/sketch"
	"github.com/attunekv/attune/replica/policy"
)

const (
	// A window has numSlices slices of sliceLength, of which the newest is incomplete. They begin at the same wall
	// time on all controllers.
	numSlices   = 3
	sliceLength = 10 * time.Second

	// The slots of the sketches of a slice.
	keySlots    = 768
	prefixSlots = 512
	clientSlots = 256
	// maxSlow is how many slow commands a slice keeps.
	maxSlow = 32
	// maxUser is how many bytes of the name of a user are kept.
	maxUser = 64
)

// counts are estimates for a key, a prefix, a client, or everything.
type counts struct {
	Commands  float64 `json:"commands,omitempty"`
	Bytes     float64 `json:"bytes,omitempty"` // of keys and values, in both directions
	Gets      float64 `json:"gets,omitempty"`
	Hits      float64 `json:"hits,omitempty"`
	Evictions float64 `json:"evictions,omitempty"`
	Size      int     `json:"size,omitempty"` // of the largest value
}

func (c *counts) add(o *counts) {
	c.Commands += o.Commands
	c.Bytes += o.Bytes
	c.Gets += o.Gets
	c.Hits += o.Hits
	c.Evictions += o.Evictions
	c.Size = max(c.Size, o.Size)
}

func (c *counts) times(n float64) *counts {
	return &counts{n * c.Commands, n * c.Bytes, n * c.Gets, n * c.Hits, n * c.Evictions, c.Size}
}

// window counts the sampled commands and evictions of the last 20 to 30 seconds. Its lock is taken while the
// lock of a replica is held.
type window struct {
	tap    *policy.Tap
	copies func(key []byte) float64 // how many replicas evict an item

	commands, evictions pace
	slowerThan          atomic.Int64 // the duration that a command must exceed to be kept

	mu     sync.Mutex        // guards the fields below, and both paces except their oneIn
	slices [numSlices]*slice // by their number, modulo numSlices; nil until one is needed
	newest int64             // the highest number so far
	client []byte            // a buffer
	closed bool
}

// slice is the samples of one sliceLength.
type slice struct {
	number int64     // its beginning, in sliceLengths since 1970
	first  time.Time // the time of its first sample
	total  counts

	byCommands, byBytes *sketch.Heavy[counts] // keys
	prefixes            *sketch.Heavy[counts] // a key counts for each of its prefixes
	clients             *sketch.Heavy[counts] // by address, a blank, and user
	slowest             []Slow                // the slowest first
}

func newWindow(tap *policy.Tap, copies func(key []byte) float64) *window {
	w := &window{tap: tap, copies: copies}
	w.commands.perSecond, w.evictions.perSecond = commandSamples, evictionSamples
	w.commands.began, w.evictions.began = time.Now(), time.Now()
	w.commands.oneIn.Store(1)
	w.evictions.oneIn.Store(1)
	w.openTapLocked()
	return w
}

func (w *window) openTapLocked() {
	oneIn := w.evictions.oneIn.Load()
	if !w.closed {
		w.tap.Open(oneIn, func(v policy.Victim) { w.addEviction(v.Key, float64(oneIn)/w.copies(v.Key)) })
	}
}

func (w *window) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	w.tap.Close()
}

func sliceNumber(t time.Time) int64 { return t.UnixNano() / int64(sliceLength) }

// currentLocked returns the slice for the time now. It resets a slice that it reuses.
func (w *window) currentLocked(now time.Time) *slice {
	// A sample may be a little older than the previous one. If it is much older, the clock was set back.
	if number := sliceNumber(now); number != w.newest-1 {
		w.newest = number
	}
	at := &w.slices[w.newest%numSlices]
	if *at == nil {
		heavy := func(slots int) *sketch.Heavy[counts] { return sketch.New[counts](slots, rand.Uint64()) }
		*at = &slice{number: -1, byCommands: heavy(keySlots), byBytes: heavy(keySlots), prefixes: heavy(prefixSlots), clients: heavy(clientSlots)}
	}
	s := *at
	if s.number != w.newest {
		s.number, s.first, s.total, s.slowest = w.newest, now, counts{}, nil
		for _, h := range s.sketches() {
			h.Reset()
		}
		w.slowerThan.Store(0)
	}
	return s
}

func (s *slice) sketches() [4]*sketch.Heavy[counts] {
	return [...]*sketch.Heavy[counts]{s.byCommands, s.byBytes, s.prefixes, s.clients}
}

// addToPrefixes adds c to the total and to the prefixes of a key.
func (s *slice) addToPrefixes(key []byte, c *counts) {
	s.total.add(c)
	for end := range prefixEnds(key[:min(len(key), maxPrefix)]) {
		s.prefixes.Add(key[:end], byEvents(*c)).add(c)
	}
}

// addCommand adds c to the ranking by commands. With probability 1/thinning it also adds c, multiplied by thinning,
// to the total and to the other sketches.
func (w *window) addCommand(key []byte, address, user string, c *counts, thinning uint32, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.currentLocked(now)
	s.byCommands.Add(key, c.Commands).add(c)
	w.commands.count(now)
	if rand.Uint32N(thinning) != 0 {
		return
	}
	c = c.times(float64(thinning))
	s.byBytes.Add(key, c.Bytes).add(c)
	s.addToPrefixes(key, c)
	w.client = append(append(append(w.client[:0], address...), ' '), user[:min(len(user), maxUser)]...)
	s.clients.Add(w.client, c.Commands).add(c)
}

// addEviction adds evictions to the total and to the prefixes of key. key is nil if it is unknown.
func (w *window) addEviction(key []byte, evictions float64) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.currentLocked(now).addToPrefixes(key, &counts{Evictions: evictions})
	if w.evictions.count(now) {
		w.openTapLocked()
	}
}

// isSlow reports whether a command that took so long may be among the slowest.
func (w *window) isSlow(took time.Duration) bool { return int64(took) > w.slowerThan.Load() }

func (w *window) addSlow(slow Slow, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.currentLocked(now)
	at, _ := slices.BinarySearchFunc(s.slowest, slow, slowerFirst)
	s.slowest = slices.Insert(s.slowest, at, slow)
	if len(s.slowest) >= maxSlow {
		s.slowest = s.slowest[:maxSlow]
		w.slowerThan.Store(int64(s.slowest[maxSlow-1].Seconds*float64(time.Second)) + 1)
	}
}

func slowerFirst(a, b Slow) int { return cmp.Compare(b.Seconds, a.Seconds) }

// review makes the sampling rates follow the load.
func (w *window) review(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.commands.review(now)
	if w.evictions.review(now) {
		w.openTapLocked()
	}
}

// memory returns the bytes of the sketches.
func (w *window) memory() (bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.slices {
		if s == nil {
			continue
		}
		for _, h := range s.sketches() {
			bytes += h.Memory()
		}
	}
	return bytes
}

// traffic is the content of the window of one controller, or the sum of several. Names are printable.
type traffic struct {
	Seconds    float64 `json:"seconds"`
	Total      counts  `json:"total"`
	ByCommands table   `json:"by_commands"`
	ByBytes    table   `json:"by_bytes"`
	Prefixes   table   `json:"prefixes"`
	Clients    table   `json:"clients"` // by address, a blank, and user
	Slowest    []Slow  `json:"slowest"`
}

// table has counts by name.
type table map[string]counts

func (t table) add(name string, c *counts) {
	sum := t[name]
	sum.add(c)
	t[name] = sum
}

// heaviest returns the names with the highest weights, the highest first.
func (t table) heaviest(most int, weight func(counts) float64) []string {
	type entry struct {
		name   string
		weight float64
	}
	all := make([]entry, 0, len(t))
	for name, c := range t {
		all = append(all, entry{name, weight(c)})
	}
	slices.SortFunc(all, func(a, b entry) int { return cmp.Or(cmp.Compare(b.weight, a.weight), strings.Compare(a.name, b.name)) })
	names := make([]string, min(most, len(all)))
	for i := range names {
		names[i] = all[i].name
	}
	return names
}

func byCommands(c counts) float64 { return c.Commands }
func byBytes(c counts) float64    { return c.Bytes }
func byEvents(c counts) float64   { return c.Commands + c.Evictions }

// sentRows is how many rows of each table a controller reports.
const sentRows = 4 * MaxRows

// forPeers returns the heaviest rows, with printable names.
func (t table) forPeers(weight func(counts) float64) table {
	kept := make(table)
	for _, name := range t.heaviest(sentRows, weight) {
		kept[printable(name)] = t[name]
	}
	return kept
}

func newTraffic() *traffic {
	return &traffic{ByCommands: table{}, ByBytes: table{}, Prefixes: table{}, Clients: table{}}
}

// tables are in the order of [slice.sketches].
func (t *traffic) tables() [4]table {
	return [...]table{t.ByCommands, t.ByBytes, t.Prefixes, t.Clients}
}

// add adds the traffic of another controller.
func (t *traffic) add(o *traffic) {
	t.Seconds = max(t.Seconds, o.Seconds)
	t.Total.add(&o.Total)
	t.Slowest = append(t.Slowest, o.Slowest...)
	for i, from := range o.tables() {
		for name, c := range from {
			t.tables()[i].add(name, &c)
		}
	}
}

// read returns the content of the window.
func (w *window) read(now time.Time) *traffic {
	t := newTraffic()
	for i := range numSlices {
		w.addSlice(t, sliceNumber(now)-int64(i), now)
	}
	t.ByCommands, t.ByBytes = t.ByCommands.forPeers(byCommands), t.ByBytes.forPeers(byBytes)
	t.Prefixes, t.Clients = t.Prefixes.forPeers(byEvents), t.Clients.forPeers(byCommands)
	return t
}

// addSlice adds the slice with that number to t, if there is one.
func (w *window) addSlice(t *traffic, number int64, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.slices[number%numSlices]
	if s == nil || s.number != number {
		return
	}
	t.Seconds = max(t.Seconds, now.Sub(s.first).Seconds())
	t.Total.add(&s.total)
	t.Slowest = append(t.Slowest, s.slowest...)
	for i, h := range s.sketches() {
		for name, c := range h.All() {
			t.tables()[i].add(string(name), &c)
		}
	}
}
