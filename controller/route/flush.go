package route

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/readrule"
)

// While a keyspace moves in pieces, a flush goes to its new shards first, and to the former ones when those have responded. The
// copier sees only the flushes of the source. In the other order, it would not notice this:
//
//  1. The source executes the flush, and then a client's set.
//  2. A piece begins, and copies that item.
//  3. The target executes the flush, which removes the copy.

// flushPart is the part of a flush for one shard.
type flushPart struct {
	number int
	op     attune.Op
}

// AddFlush adds a flush for the shards with the given numbers. All ops of the batch must be parts of one command.
func (b *Batch) AddFlush(numbers []int, op *attune.Op) {
	table := b.router.Table()
	for _, number := range numbers {
		if !table.isSourceOfPieces(number) || table.Map.Moved() == 0 { // no flush reaches the target of the first piece
			b.subFor(number).add(op, readrule.Rule{})
			continue
		}
		b.second = append(b.second, flushPart{number, *op})
	}
}

// startSecondFlush is called by Step when all sub-batches have ended. The new ones get a whole timeout, or a
// target that does not respond would keep the flush from all former shards.
func (b *Batch) startSecondFlush() {
	second, ended := b.second, len(b.subs)
	b.second = nil
	for _, part := range second {
		b.subFor(part.number).add(&part.op, readrule.Rule{})
	}
	b.waiting.Store(1)
	b.router.send(b, b.subs[ended:], nil)
}
