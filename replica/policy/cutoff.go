package policy

// Cutoff is the time that divides the items of a cache. Those that were last used before it are old: they are past
// the least age. The others are young.
type Cutoff uint64

// Young reports whether an item that was last used at the given time has yet to reach the least age.
func (c Cutoff) Young(used uint64) bool { return used >= uint64(c) }

// youngScale lifts the worth of an item that has been idle for a century above that of any old item, which is a
// number of hits per millisecond.
const youngScale = 1 << 64

// youngWorth ranks a young item by its idle time: above all old items, and the least recently used one lowest.
func youngWorth(idle uint64) float32 { return youngScale / float32(idle+1) }

// isYoungWorth reports whether worth is a result of youngWorth.
func isYoungWorth(worth float32) bool { return worth >= youngScale>>48 }
