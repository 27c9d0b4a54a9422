package warmfrom

import (
	"cmp"
	"math"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/servers/oldfleet"
)

// needsItem reports whether the effect of a write depends on the item of its key.
func needsItem(op *attune.Op) bool {
	plainDelete := op.Verb == attune.Delete && op.Mode&(attune.IfCAS|attune.Invalidate|attune.Clear) == 0
	return !op.Blind() && !op.Mode.Has(attune.Copy) && !plainDelete
}

// takeOver returns when the old items that ops depend on may be deleted in the old fleet. Bit i of absent is set if
// the key of ops[i] is known not to be there.
func (o Shard) takeOver(ops []attune.Op) (absent uint32, err error) {
	var missing []attune.Key
	for i := range ops {
		if needsItem(&ops[i]) && !o.Has(ops[i].Key) {
			missing = append(missing, ops[i].Key)
		}
	}
	if len(missing) > 0 {
		if err := o.warm(missing); err != nil {
			return 0, err
		}
	}
	if _, ok := o.sh.Engine.(gossiper); ok {
		return o.awaitOwners(ops)
	}
	return 0, nil
}

// awaitOwners is the rest of takeOver at causal and eventual, where a fetched item is at first only in the local replica.
// A read may have fetched it, too. So the owners are asked for all items that the old fleet still has.
func (o Shard) awaitOwners(ops []attune.Op) (absent uint32, err error) {
	var looks []oldfleet.Request
	var of []int
	for i := range ops {
		if needsItem(&ops[i]) && o.Has(ops[i].Key) {
			looks = append(looks, oldfleet.Request{Verb: oldfleet.Look, Key: ops[i].Key.Text})
			of = append(of, i)
		}
	}
	o.send(looks)
	var probes []attune.Op
	for n, i := range of {
		if !looks[n].Found && looks[n].Err == nil {
			absent |= 1 << i
			continue
		}
		// No item has this cas, so the op changes nothing. The owner decides it only once it has the sender's version.
		probe := attune.Op{Verb: attune.Delete, Mode: attune.IfCAS, Compare: math.MaxUint64, Key: ops[i].Key}
		o.sh.SetHash(&probe.Key)
		probes = append(probes, probe)
	}
	if len(probes) == 0 {
		return absent, nil
	}
	results, err := o.write(o.env.Ctx, o.sh, probes)
	return absent, cmp.Or(err, firstFailure(results))
}
