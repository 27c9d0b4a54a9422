package attune

import (
	"math"
	"strconv"
)

// longestTTL is the largest relative exptime, in seconds: 30 days. Larger ones are Unix times.
const longestTTL = 60 * 60 * 24 * 30

// Deadline converts an exptime from the wire, in seconds, into an [Item.Expires] in Unix
// milliseconds: 0 is never, a negative one has expired already, one of up to 30 days is
// relative to now (Unix milliseconds), and a larger one is a Unix time.
func Deadline(exptime, now int64) int64 {
	switch {
	case exptime == 0:
		return 0
	case exptime < 0:
		return 1
	case exptime <= longestTTL:
		return now + exptime*1000
	default:
		return min(exptime, math.MaxInt64/1000) * 1000
	}
}

// None reports whether c changes nothing. Any other Change names a key.
func (c *Change) None() bool { return c.Key.Text == nil && c.Key.Hash == KeyHash{} }

// Stamped copies the version of c into r. The Change c must come from the same decision as r, and must not be None.
// The response then has the new cas value.
func (r *Result) Stamped(c *Change) {
	r.Item.Version, r.Item.Stored, r.Item.CAS = c.Item.Version, c.Item.Stored, c.Item.CAS
}

// NeedsValue reports whether [Op.Decide] needs the item's Value, and not only its index entry.
func (op *Op) NeedsValue() bool {
	switch op.Verb {
	case Append, Prepend, Incr, Decr:
		return true
	}
	return op.Mode.Has(WantValue)
}

// Blind reports whether the decision does not depend on the item. The Change then has
// [AnyVersion] as Prior, and the item need not be read.
func (op *Op) Blind() bool { return op.Verb == Set && !op.Mode.Has(IfCAS) }

// Decide returns what op changes at its key, and the result for the client, given the item cur
// at the time now (Unix milliseconds). It is a pure function: it modifies none of its arguments
// except buf, and reads no clock.
//
// cur is the item as indexed, with its Value if op.NeedsValue. An expired item, a tombstone and
// the zero Item all count as absent. cur may be nil if op.Blind.
//
// The Change is None if nothing changes: a hit, a miss, a failed condition. Otherwise it must be stamped, and its
// Item has new bytes exactly if Stored is 0; if Stored is not 0, Value is nil and the bytes do not change. The
// Value may be op.Value, and is then valid as long as op is. If a value must be built (the digits of a counter, an
// append), it is built in buf if buf has enough capacity, else in new memory. buf must not overlap cur.Value.
//
// The Result describes the item after the Change; [Result.Stamped] completes it. Only a Get with WantValue has a
// Value: the value of cur, and never nil. If the condition IfMatch holds, the Get has no Value. Decide does not
// check a size limit: the caller compares Change.Item.Size.
//
// Decide panics on Flush, which does not concern a single key: engines execute it themselves.
func (op *Op) Decide(cur *Item, now int64, buf []byte) (c Change, r Result) {
	op.DecideInto(cur, now, buf, &c, &r)
	return c, r
}

// sees reports whether an item counts as present for op.
func (op *Op) sees(cur *Item, now int64) bool { return cur.Live(now) || (op.Fills() && cur.Claim()) }

// DecideInto is [Op.Decide] with its results in c and r, which must be zero. That saves copying them, which
// is a tenth of the cost of a small read.
func (op *Op) DecideInto(cur *Item, now int64, buf []byte, c *Change, r *Result) {
	var item *Item // cur, or nil if it counts as absent
	if !op.Blind() && op.sees(cur, now) {
		item = cur
	}
	changes := false
	switch op.Verb {
	case Get:
		if item == nil && op.Claims() && cur.Claim() {
			*r = Result{Status: Hit, Item: *cur, Absent: true} // one claim serves all callers
			break
		}
		changes = op.get(item, now, &c.Item, r)
	case Set, Add, Replace:
		changes = op.store(item, now, &c.Item, r)
	case Append, Prepend:
		changes = op.extend(item, now, buf, &c.Item, r)
	case Delete:
		changes = op.remove(item, now, &c.Item, r)
		if item == nil && cur.Claim() {
			c.Item, changes = Item{Deleted: true}, true // remove the claim, so that its value is not stored later
		}
	case Incr, Decr:
		changes = op.count(item, now, buf, &c.Item, r)
	case Touch:
		if item == nil {
			r.Status = NotFound
			break
		}
		c.Item = item.metadata()
		c.Item.Expires = Deadline(op.Exptime, now)
		r.Status = Touched
		changes = true
	default:
		panic("attune: Decide: not a verb for a single key: " + strconv.Itoa(int(op.Verb)))
	}
	if !changes {
		return
	}
	c.Key = op.Key
	switch {
	case op.Blind():
		c.Prior = AnyVersion
	case !cur.Deleted:
		c.Prior = cur.Version // also if the item has expired: the change replaces it
	}
	if op.Verb != Get { // get has set r.Item, with some fields from before the read
		r.Item = c.Item
		r.Item.Value = nil
	}
}

// metadata returns the item for a Change that writes no bytes: without Value, and without the
// fields that are local to one replica.
func (it *Item) metadata() Item {
	kept := *it
	kept.Value = nil
	kept.Version = 0
	kept.Fetched, kept.Accessed = false, 0
	return kept
}

// newCAS returns the CAS for an item that gets a new CAS: the value that the client chose, or else 0, which stands
// for the version of the change.
func (op *Op) newCAS() uint64 {
	if op.Mode.Has(ChooseCAS) {
		return op.CAS
	}
	return 0
}

// casDiffers reports whether the condition IfCAS fails for item.
func (op *Op) casDiffers(item *Item) bool { return op.Mode.Has(IfCAS) && op.Compare != item.CAS }

// get decides get, gat and mg. A new exptime or a lease does not change the value, so the item keeps its CAS, even
// if the client chose a CAS. A chosen CAS applies only to an item that the read creates.
func (op *Op) get(item *Item, now int64, to *Item, r *Result) (changes bool) {
	switch {
	case item != nil:
		r.Item = *item
		r.Before = item.Expires
		if op.Mode.Has(Retime) {
			r.Item.Expires = Deadline(op.Exptime, now)
			changes = true
		}
		if op.Mode.Has(Lease) {
			r.Stale, r.Taken = item.Stale, item.Leased
			if !item.Leased && (item.Stale || op.recacheDue(item, now)) {
				r.Won, r.Item.Leased = true, true
				changes = true
			}
		}
		if changes {
			*to = r.Item.metadata()
		}
	case op.Mode.Has(Vivify):
		*to = Item{Value: []byte{}, Expires: Deadline(op.VivifyTTL, now), CAS: op.newCAS(), Leased: true}
		r.Item = *to
		r.Item.Accessed = now / 1000
		r.Absent, r.Won = true, true
		changes = true
	default:
		r.Status = Miss
		return false
	}
	r.Status = Hit
	switch {
	case !op.Mode.Has(WantValue), op.Mode.Has(IfMatch) && r.Item.CAS == op.Compare && op.Compare != 0:
		r.Item.Value = nil
	case r.Item.Value == nil:
		r.Item.Value = []byte{}
	}
	return changes
}

// recacheDue reports whether item has less than RecacheTTL left. The remaining time is rounded up, as for flag t:
// in memcached, whose clock has a resolution of seconds, an item that was just stored with n seconds to live does
// not have less than n. The remaining time is taken before the read itself extends it; otherwise flag R could not
// be combined with flag T.
func (op *Op) recacheDue(item *Item, now int64) bool {
	return op.Mode.Has(Recache) && item.Expires != 0 && item.Expires <= Deadline(op.RecacheTTL, now)-1000
}

// store decides set, cas, add, replace and ms without append. The stored item is neither stale
// nor leased.
func (op *Op) store(item *Item, now int64, to *Item, r *Result) bool {
	expires, stale, leased := Deadline(op.Exptime, now), false, false
	switch {
	case op.Mode.Has(Copy):
		stale, leased = op.Mode.Has(Invalidate), op.Mode.Has(Lease)
		if op.Delta != 0 {
			expires = now + int64(op.Delta)
		}
	case op.Verb == Add:
		if item != nil {
			r.Status = NotStored
			return false
		}
	case op.Mode.Has(IfCAS): // with IfCAS, both set and replace act as cas
		switch {
		case item == nil:
			r.Status = NotFound
			return false
		case op.Compare == item.CAS:
		case op.Mode.Has(Invalidate) && op.Compare != 0 && op.Compare < item.CAS:
			// The client computed its value from data that predates the invalidation. So the new value is better
			// than the current one, but still stale: the lease stays with its holder, and the remaining time of the
			// stale item is not extended.
			expires, stale, leased = item.Expires, true, item.Leased
		default:
			r.Status = Exists
			return false
		}
	case op.Verb == Replace && item == nil:
		r.Status = NotStored
		return false
	}
	*to = Item{
		Value: op.Value, Size: len(op.Value), Flags: op.Flags, Expires: expires,
		CAS: op.newCAS(), Stale: stale, Leased: leased,
	}
	r.Status = Stored
	return true
}

// extend decides append and prepend, which keep flags and exptime.
func (op *Op) extend(item *Item, now int64, buf []byte, to *Item, r *Result) bool {
	switch {
	case item == nil && !op.Mode.Has(Vivify):
		r.Status = NotStored
		return false
	case item == nil:
		*to = Item{Value: op.Value, Flags: op.Flags, Expires: Deadline(op.VivifyTTL, now)}
	case op.Compare != 0 && op.casDiffers(item):
		r.Status = Exists
		return false
	default:
		head, tail := item.Value, op.Value
		if op.Verb == Prepend {
			head, tail = tail, head
		}
		value := append(emptyBuffer(buf, len(head)+len(tail)), head...)
		*to = Item{Value: append(value, tail...), Flags: item.Flags, Expires: item.Expires}
	}
	to.Size = len(to.Value)
	to.CAS = op.newCAS()
	r.Status = Stored
	return true
}

// remove decides delete and md.
func (op *Op) remove(item *Item, now int64, to *Item, r *Result) bool {
	switch {
	case item == nil:
		r.Status = NotFound
		return false
	case op.casDiffers(item):
		r.Status = Exists
		return false
	}
	r.Status = Deleted
	if op.Mode&(Clear|Invalidate) == 0 {
		*to = Item{Deleted: true}
		return true
	}
	*to = item.metadata()
	if op.Mode.Has(Clear) {
		// The item is new except for its CAS, so it has no exptime unless the client sets one.
		*to = Item{Value: []byte{}, Flags: op.Flags, CAS: item.CAS}
	}
	if op.Mode.Has(Invalidate) {
		to.Stale, to.Leased = true, false
		to.CAS = 0
	}
	if op.Mode.Has(Retime) {
		to.Expires = Deadline(op.Exptime, now)
	}
	if op.Mode.Has(ChooseCAS) {
		to.CAS = op.CAS
	}
	return true
}

// count decides incr, decr and ma.
func (op *Op) count(item *Item, now int64, buf []byte, to *Item, r *Result) bool {
	switch {
	case item == nil && !op.Mode.Has(Vivify):
		r.Status = NotFound
		return false
	case item == nil:
		to.Expires = Deadline(op.VivifyTTL, now)
		r.Number, r.Absent = op.Initial, true
	default:
		n, ok := decimal(item.Value)
		switch {
		// The checks are in memcached's order: an empty value is non-numeric whatever its CAS is, and any other
		// value is parsed only after its CAS was compared.
		case len(item.Value) > 0 && op.Compare != 0 && op.casDiffers(item):
			r.Status = Exists
			return false
		case !ok:
			r.Status = NonNumeric
			return false
		case op.Verb == Incr:
			n += op.Delta
		default:
			n -= min(n, op.Delta)
		}
		*to = item.metadata()
		to.Stored = 0
		if op.Mode.Has(Retime) {
			to.Expires = Deadline(op.Exptime, now)
		}
		r.Number, r.Before = n, item.Expires
	}
	to.CAS = op.newCAS()

	var digits [20]byte // the largest uint64 has 20 digits
	number := strconv.AppendUint(digits[:0], r.Number, 10)
	if len(number) > to.Size {
		// In memcached, a number that is longer than the old value becomes a new item, which is
		// neither stale nor leased; a shorter one overwrites the old value, and the flags stay.
		to.Size = len(number)
		to.Stale, to.Leased = false, false
	}
	value := append(emptyBuffer(buf, to.Size), number...)
	for len(value) < to.Size {
		value = append(value, ' ')
	}
	to.Value = value
	r.Status = Counted
	return true
}

// emptyBuffer returns an empty slice with capacity for n bytes, in buf if buf is large enough. The result is never
// nil, because nil would mean "no value" and not "empty value".
func emptyBuffer(buf []byte, n int) []byte {
	if buf == nil || n > cap(buf) {
		return make([]byte, 0, n)
	}
	return buf[:0]
}

// decimal parses a counter like C's strtoull and memcached's check after it: optional blanks, an optional sign, and
// digits. The value must end there, or continue with a blank or NUL, after which anything may follow. A negative
// number is accepted if it wraps to less than 2^63.
func decimal(v []byte) (n uint64, ok bool) {
	i := 0
	for i < len(v) && blank(v[i]) {
		i++
	}
	negative := i < len(v) && v[i] == '-'
	if negative || (i < len(v) && v[i] == '+') {
		i++
	}
	first := i
	for ; i < len(v) && '0' <= v[i] && v[i] <= '9'; i++ {
		digit := uint64(v[i] - '0')
		if n > (math.MaxUint64-digit)/10 {
			return 0, false
		}
		n = n*10 + digit
	}
	garbageFollows := i < len(v) && v[i] != 0 && !blank(v[i])
	if i == first || garbageFollows {
		return 0, false
	}
	if negative {
		n = -n
		return n, int64(n) >= 0
	}
	return n, true
}

func blank(c byte) bool { return c == ' ' || ('\t' <= c && c <= '\r') }
