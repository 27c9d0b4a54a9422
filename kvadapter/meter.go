package kvadapter

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"
)

// meter keeps the Measurement of a backend, and lets all shards share one query of its servers.
type meter struct {
	room      atomic.Pointer[room]
	evictions atomic.Int64 // the backend adds what its servers report
	resets    atomic.Int64 // likewise
	outdated  atomic.Bool  // the next call must ask the servers, whatever its maxAge

	turn  chan struct{} // capacity 1: locks the following fields
	began time.Time     // when the last query began
	err   error         // its error
}

// room is what servers can hold. It is immutable.
type room struct {
	Measurement // without Evictions, Resets and Moving
	cost        Cost
}

// open prepares m. cost is valid until the first query.
func (m *meter) open(cost Cost) {
	m.turn = make(chan struct{}, 1)
	m.room.Store(&room{cost: cost})
}

// refresh calls query, unless the last query began less than maxAge before this call. It returns the error of the
// last query.
func (m *meter) refresh(ctx context.Context, maxAge time.Duration, query func(context.Context) (room, error)) error {
	called := time.Now()
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if !m.outdated.Swap(false) && called.Sub(m.began) < maxAge {
		return m.err
	}
	m.began = time.Now()
	found, err := query(ctx)
	m.room.Store(&found)
	if err != nil && ctx.Err() != nil {
		m.outdated.Store(true) // other callers must not get the error of this one's context
		return context.Cause(ctx)
	}
	m.err = err
	return err
}

func (m *meter) measurement() Measurement {
	now := m.room.Load().Measurement
	now.Evictions, now.Resets = m.evictions.Load(), m.resets.Load()
	return now
}

// spread returns what n servers hold together if their shares add up to total. Hashing fills them unevenly, so
// several servers lose a margin.
func spread(total int64, n int) int64 {
	if n == 1 {
		return total
	}
	return total - total/32
}

// figures is the statistics of a server, by name.
type figures map[string]string

// maxFigure is above any true size or count, and low enough that sums over all servers do not overflow.
const maxFigure = 1 << 50

// number returns a figure, or 0 if it is absent or implausible.
func (f figures) number(name string) int64 {
	n, err := strconv.ParseInt(f[name], 10, 64)
	if err != nil || n < 0 || n > maxFigure {
		return 0
	}
	return n
}

// growth returns by how much a counter has grown. One that fell has begun again at 0.
func (f figures) growth(before figures, name string) int64 {
	now, was := f.number(name), before.number(name)
	if now < was {
		return now
	}
	return now - was
}
