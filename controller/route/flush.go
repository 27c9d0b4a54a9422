package route

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/readrule"
)

// While a keyspace moves in pieces, a flush goes to its new shards first, and to the former ones when those have responded. The
// copier sees only the flushes of the source. In the other order, it would not notice this:
//
//  1. The source executes the flush, and then a client's set.
//  2. A piece begins, and copies that item.
//  3. The target executes the flush, which removes the copy.

// secondFlush is the parts of a flush that are for the source of pieces.
type secondFlush struct {
	parts []flushPart
	began time.Time // when the command did
}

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
		if b.second == nil {
			b.second = &secondFlush{began: time.Now()}
		}
		b.second.parts = append(b.second.parts, flushPart{number, *op})
	}
}

// startSecondFlush is called by Step when all sub-batches have ended. The new ones get what is left of the command's timeout.
func (b *Batch) startSecondFlush() {
	second, ended := b.second, len(b.subs)
	b.second = nil
	for _, part := range second.parts {
		b.subFor(part.number).add(&part.op, readrule.Rule{})
	}
	for _, sub := range b.subs[ended:] {
		if sub.exec.Timeout > 0 {
			sub.exec.Timeout = max(sub.exec.Timeout-time.Since(second.began), time.Nanosecond)
		}
	}
	b.waiting.Store(1)
	b.router.send(b, b.subs[ended:], nil)
}
