package repair

import (
	"cmp"

	"github.com/attunekv/attune/replica/writebehind"
)

// ErrBehind is [writebehind.ErrBehind].
var ErrBehind = writebehind.ErrBehind

// Status describes an external backend. All fields but Waiting, Behind and Fill are totals since the start.
type Status struct {
	Waiting int64 // bytes in the write-behind queue
	Behind  bool  // backpressure: writes wait or are rejected
	Lost    int64 // values rejected, or dropped under overload
	Asked   int64 // read repairs attempted
	Found   int64 // read repairs that succeeded
	Evicted int64 // items evicted everywhere, as no backend has their values
	Fill    BackfillStatus
}

// StatusOf collects the status of a shard's write-behind queue, read repair and backfill.
func StatusOf(q *writebehind.Queue, f *Fetcher, fill *Backfiller) Status {
	return Status{
		Waiting: q.Bytes(), Behind: q.Behind() || q.Slow() || q.Overloaded(), Lost: q.Lost(),
		Asked: f.asked.Load(), Found: f.found.Load(), Evicted: f.evicted.Load(),
		Fill: fill.Status(),
	}
}

// Add adds the status of another shard.
func (st *Status) Add(o Status) {
	st.Waiting += o.Waiting
	st.Behind = st.Behind || o.Behind
	st.Lost += o.Lost
	st.Asked += o.Asked
	st.Found += o.Found
	st.Evicted += o.Evicted
	st.Fill.From = cmp.Or(st.Fill.From, o.Fill.From)
	if st.Fill.Blocked == "" || (st.Fill.NoStats && o.Fill.Blocked != "") { // prefer a reason that can be fixed
		st.Fill.Blocked, st.Fill.NoStats = o.Fill.Blocked, o.Fill.NoStats
	}
	st.Fill.Pending = st.Fill.Pending || o.Fill.Pending
	st.Fill.Looked += o.Fill.Looked
	st.Fill.Of += o.Fill.Of
	st.Fill.Lacking += o.Fill.Lacking
	st.Fill.Fetched += o.Fill.Fetched
	st.Fill.Passes += o.Fill.Passes
}

// Counters returns st without the fields that can fall.
func (st Status) Counters() Status {
	st.Waiting, st.Behind = 0, false
	st.Fill = BackfillStatus{Fetched: st.Fill.Fetched, Passes: st.Fill.Passes}
	return st
}
