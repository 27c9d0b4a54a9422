package repair

import "github.com/attunekv/attune/replica/writebehind"

// ErrBehind is [writebehind.ErrBehind].
var ErrBehind = writebehind.ErrBehind

// Status is how a store outside this process is, seen from here. All but Waiting, Behind
// and Fill count since the start.
type Status struct {
	Waiting int64 // bytes that the store has not taken yet
	Behind  bool  // that is so much that writes wait or are rejected
	Lost    int64 // values it did not take, or had no time for
	Asked   int64 // times that the others were asked for a value that is not here
	Found   int64 // of these, with success
	Evicted int64 // items evicted everywhere, as no backend has their values
	Fill    FillStatus
}

// StatusOf puts together what the parts know.
func StatusOf(q *writebehind.Queue, f *Fetcher, fill *Filler) Status {
	return Status{
		Waiting: q.Bytes(), Behind: q.Behind() || q.Slow() || q.Crowded(), Lost: q.Lost(),
		Asked: f.asked.Load(), Found: f.found.Load(), Evicted: f.evicted.Load(),
		Fill: fill.Status(),
	}
}
