package machine

import "github.com/attunekv/attune"

// Evict removes exactly one version of a key, if it is still the newest. If the key has its text, so
// has the change, and backends delete the bytes.
func (d *Decider) Evict(key attune.Key, version attune.Version) {
	// With the text, the lookup would not find a flushed item.
	if it, _ := d.current(attune.Key{Hash: key.Hash}, false); it.Version == version && !it.Deleted {
		d.add(attune.Change{Key: key, Item: attune.Item{Deleted: true}, Prior: version}, -1)
	}
}

// A sweep scans this share of the index, within these bounds on the entries. At ten sweeps a
// second, a full pass takes ten seconds.
const (
	sweepShare = 100
	sweepMin   = 64
	sweepMax   = 16 << 10
)

// Sweep decides the removal of expired and flushed items.
func (d *Decider) Sweep() {
	b := &d.batch
	n := min(max(d.replica.Len()/sweepShare, sweepMin), sweepMax)
	dead := d.replica.Dead(b.now, n, nil)
	d.machine.sweeping = len(dead) > 0
	for _, ch := range dead {
		if d.untouched(ch.Key.Hash) {
			d.add(ch, -1)
		}
	}
}

// untouched reports whether a key has no pending change.
func (d *Decider) untouched(h attune.KeyHash) bool {
	_, overlaid := d.overlay[h]
	_, batched := d.batch.at[h]
	return !overlaid && !batched
}

// maxEvictions limits the evictions of one batch, and the search for victims without pending
// changes.
const maxEvictions = 256

// makeRoom decides evictions until memory use, less pending evictions, is within the limit. All
// replicas hold the same items, so this limits them too.
func (d *Decider) makeRoom() {
	b := &d.batch
	if !d.replica.Over() {
		return
	}
	excess := d.replica.Excess() - d.evicting
	for tries := 0; excess > 0 && tries < maxEvictions; tries++ {
		victim, ok := d.replica.Victim(attune.KeyHash{})
		if !ok {
			return
		}
		if !d.untouched(victim.Key.Hash) {
			continue
		}
		it := d.replica.Peek(victim.Key, false)
		freed := int64(it.Size) + entryCost
		d.add(victim, -1)
		b.evicted += freed
		excess -= freed
	}
}

// entryCost is the approximate overhead of an item, in bytes.
const entryCost = 100
