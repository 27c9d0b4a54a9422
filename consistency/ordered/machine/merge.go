package machine

import "github.com/attunekv/attune"

// The changes of one key in a batch are merged into one record where no client can tell. Clients can see the state after
// any record, so a merge must not pass a flush, or break the order of the ops of any request. The exception is a change
// that repeats the old value, as that of an append does: a few bytes from a client could make megabytes of log.

// recordBytes estimates the size of a record without its key and value.
const recordBytes = 40

// maxCounterBytes is the length of the largest counter, 2^64 - 1.
const maxCounterBytes = 20

// repeatsOldValue reports whether the change of an op has more bytes from the old value than a counter can have.
func repeatsOldValue(op *attune.Op, ch *attune.Change) bool {
	return storesValue(&ch.Item) && len(ch.Item.Value)-len(op.Value) > maxCounterBytes
}

// storesValue reports whether the change to an item carries a value, unlike a delete or a touch.
func storesValue(it *attune.Item) bool { return !it.Deleted && it.Stored == it.Version }

// push appends a change. valueAt is as in [batch].
func (b *batch) push(ch *attune.Change, valueAt int) {
	b.at[ch.Key.Hash] = len(b.changes)
	b.changes = append(b.changes, *ch)
	b.valueAt = append(b.valueAt, valueAt)
	b.followed = append(b.followed, false)
	b.size += recordBytes
}

// keepOrder records that an op has written or read a key. more tells whether its request has further ops.
func (b *batch) keepOrder(key attune.KeyHash, more bool) {
	i, changed := b.at[key]
	switch {
	case !changed:
	case i >= b.reached:
		b.reached = i
		b.followed[i] = b.followed[i] || more
	default:
		// The op has only read this change, and follows a later one. The key's next change must follow both.
		b.sealed = max(b.sealed, i+1)
	}
}

// mergeTarget returns the index of the change into which ch may be merged. If necessary, it first moves that change to
// the end of the batch. repeats is the result of repeatsOldValue. ok is false if ch needs a record of its own.
func (b *batch) mergeTarget(ch *attune.Change, repeats bool) (i int, ok bool) {
	i, ok = b.at[ch.Key.Hash]
	if !ok {
		return 0, false
	}
	needsEarlierValue := !ch.Item.Deleted && !storesValue(&ch.Item) && storesValue(&b.changes[i].Item)
	mergeBreaksOrder := i < b.sealed || (i < b.reached && b.followed[i])
	switch {
	case needsEarlierValue:
		return 0, false
	case mergeBreaksOrder:
		return i, repeats
	case i >= b.reached:
		return i, true
	}
	b.push(&b.changes[i], -1)
	b.changes[i] = attune.Change{}
	return len(b.changes) - 1, true
}
