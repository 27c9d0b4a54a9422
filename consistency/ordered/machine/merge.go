package machine

import "github.com/attunekv/attune"

// The changes of one key in a batch share the record of the first. A later change thus overtakes the records in
// between. No client can tell, because these records are then tied into one entry, which takes effect as a whole.

const (
	// recordBytes estimates the size of a record without its key and value.
	recordBytes = 40
	// maxTiedBytes is the size of a batch up to which changes are merged. All of the batch may become one entry, which
	// must fit a frame of 256 MiB. The largest item, of 128 MiB, is below the limit, so its appends are merged, too.
	maxTiedBytes = 192 << 20
)

// storesValue reports whether the change to an item carries a value, unlike a delete or a touch.
func storesValue(it *attune.Item) bool { return !it.Deleted && it.Stored == it.Version }

// push gives a change a record of its own. from is as returned by [Decider.current].
func (b *batch) push(ch *attune.Change, from int) {
	i := len(b.changes)
	if storesValue(&ch.Item) {
		from = i
	}
	b.at[ch.Key.Hash] = i
	b.changes = append(b.changes, *ch)
	b.valueAt = append(b.valueAt, from)
	b.tiedTo = append(b.tiedTo, i)
	b.size += recordBytes + len(ch.Key.Text) + len(ch.Item.Value)
}

// mayMerge reports whether ch may replace the change with index i, which has the same key.
func (b *batch) mayMerge(ch *attune.Change, i int) bool {
	earlier := &b.changes[i].Item
	needsEarlierValue := !ch.Item.Deleted && !storesValue(&ch.Item) && storesValue(earlier)
	fits := b.size+len(ch.Item.Value)-len(earlier.Value) <= maxTiedBytes
	return fits && !needsEarlierValue
}

// merge replaces the change with index i by ch. from is as returned by [Decider.current].
func (b *batch) merge(ch *attune.Change, i, from int) {
	if storesValue(&ch.Item) {
		from = i
	}
	earlier := &b.changes[i]
	b.size += len(ch.Item.Value) - len(earlier.Item.Value)
	earlier.Item = ch.Item
	if earlier.Key.Text == nil {
		earlier.Key = ch.Key
	}
	b.valueAt[i] = from
	b.tiedTo[i] = len(b.changes) - 1
}
