package memcached

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// memcached cannot compare stamps. So a write with [base.Write.UpTo] first reads the item of its key, and is then sent on
// the condition that this item is unchanged. The condition also protects against a write that is executed late.

// condition is what a write requires of the item of its key. The zero value requires nothing.
type condition struct {
	absent bool
	cas    uint64 // 0 also if the server runs with -C, and so cannot check it
	// classic makes a deletion do without md, which before memcached 1.6.13 finds every item changed.
	classic bool
}

// conditions has the condition of each write of a batch, or is nil if no write has one.
type conditions []condition

func (c conditions) of(i int) condition {
	if c == nil {
		return condition{}
	}
	return c[i]
}

// errChanged is the outcome of a write whose condition does not hold.
var errChanged = errors.New("other controllers keep changing the record")

// conditionalTries is how often a write is tried. Each time that it fails, the write of another controller has succeeded.
const conditionalTries = 16

// renewBatch is how many records are renewed together, as their values are held in memory meanwhile.
const renewBatch = 24

// writeSparingNewer is writeMulti for writes of which some have UpTo.
func (s *memcachedServer) writeSparingNewer(ctx context.Context, names []string, idx []int, writes []base.Write, errs []error) {
	for len(idx) > 0 {
		batch := s.pipelined(names, idx)
		if writes[idx[0]].Kind == base.Renew {
			batch = batch[:min(len(batch), renewBatch)]
		}
		idx = idx[len(batch):]
		for try := 0; try < conditionalTries && len(batch) > 0; try++ {
			batch = s.tryWrites(ctx, names, batch, writes, errs, try > 0)
		}
		for _, i := range batch {
			errs[i] = s.Unavailable(errChanged.Error())
		}
	}
}

// tryWrites sets errs[i] for each i of batch, and returns those whose items have changed between read and write.
// again is set if that has happened before.
func (s *memcachedServer) tryWrites(ctx context.Context, names []string, batch []int, writes []base.Write, errs []error, again bool) (changed []int) {
	conditional, only := slices.Clone(writes), make(conditions, len(writes))
	var due []int
	err := s.callLarge(ctx, sideFile, func(c *ownConn) error {
		due = nil
		if err := c.sendGets(names, batch, 1); err != nil {
			return err
		}
		for _, i := range batch {
			item, cas, err := readValue(c.in, names[i])
			if isKeyError(err) {
				errs[i] = s.failKey(err)
				continue
			}
			if err != nil {
				return err
			}
			_, rec, isRecord := parseMemcachedRecord(item)
			switch w := &writes[i]; {
			case w.Spares(rec.Stamp), w.Kind.Deletes() && item == nil:
				errs[i] = nil
			case w.Kind == base.Renew && !isRecord:
				errs[i] = base.ErrNotFound
			default:
				only[i] = condition{absent: item == nil, cas: cas, classic: again && cas != 0}
				conditional[i] = onCondition(*w, only[i], rec)
				due = append(due, i)
			}
		}
		return nil
	})
	if err == nil && slices.ContainsFunc(due, func(i int) bool { return writes[i].Kind.Deletes() }) {
		err = s.detectMeta(ctx, names[due[0]])
	}
	if err != nil {
		for _, i := range batch {
			errs[i] = err
		}
		return nil
	}
	s.writeMulti(ctx, names, due, conditional, only, errs)
	return slices.DeleteFunc(due, func(i int) bool { return !errors.Is(errs[i], errChanged) })
}

// onCondition returns the write to send for w with a condition. memcached's touch takes none, so a renewal stores the
// found record again.
func onCondition(w base.Write, only condition, found base.Record) base.Write {
	if w.Kind == base.Renew && only.cas != 0 {
		w.Kind, w.Record = base.Put, found
	}
	return w
}

// detectMeta brings lacksMeta up to date, by a probe for any key.
func (s *memcachedServer) detectMeta(ctx context.Context, name string) error {
	return s.explainAside(ctx, s.probeRecords(ctx, []string{name}, []int{0}, make([]base.Expected, 1), make([]error, 1)))
}

// lacksMeta reports whether the server was recently found not to know the meta commands.
func (s *memcachedServer) lacksMeta() bool {
	return time.Since(s.created) < time.Duration(s.noMeta.Load())
}

// appendConditionalDelete appends the deletion of the item that has a cas. Without the meta commands, the item is
// replaced by one that has expired.
func (s *memcachedServer) appendConditionalDelete(dst []byte, name string, only condition) ([]byte, memcachedCommand) {
	if only.classic || s.lacksMeta() {
		const longAgo = 30*24*60*60 + 1 // the earliest absolute time; some proxies reject a negative one
		return appendSet(dst, name, longAgo, new(base.Write), only), memcachedSet
	}
	dst = append(append(append(dst, "md "...), name...), " C"...)
	return append(strconv.AppendUint(dst, only.cas, 10), lineEnd...), memcachedDelete
}
