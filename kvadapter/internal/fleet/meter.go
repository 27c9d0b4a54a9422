package fleet

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Meter keeps the Measurement of a backend, and lets all shards share one query of its servers.
type Meter struct {
	room      atomic.Pointer[Room]
	Evictions atomic.Int64 // the backend adds what its servers report
	Resets    atomic.Int64 // likewise
	outdated  atomic.Bool  // the next call must ask the servers, whatever its maxAge

	turn  chan struct{} // capacity 1: locks the following fields
	began time.Time     // when the last query began
	err   error         // its error
}

// Room is what servers can hold. It is immutable.
type Room struct {
	base.Measurement // without Evictions, Resets and Moving
	Cost             base.Cost
}

// Open prepares m. cost is valid until the first query.
func (m *Meter) Open(cost base.Cost) {
	m.turn = make(chan struct{}, 1)
	m.room.Store(&Room{Cost: cost})
}

// refresh calls query, unless the last query began less than maxAge before this call. It returns the error of the
// last query.
func (m *Meter) refresh(ctx context.Context, maxAge time.Duration, query func(context.Context) (Room, error)) error {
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

func (m *Meter) measurement() base.Measurement {
	now := m.room.Load().Measurement
	now.Evictions, now.Resets = m.Evictions.Load(), m.Resets.Load()
	return now
}

// Spread returns what n servers hold together if their shares add up to total. Hashing fills them unevenly, so
// several servers lose a margin.
func Spread(total int64, n int) int64 {
	if n == 1 {
		return total
	}
	return total - total/32
}

// Figures is the statistics of a server, by name.
type Figures map[string]string

// MaxFigure is above any true size or count, and low enough that sums over all servers do not overflow.
const MaxFigure = 1 << 50

// Number returns a figure, or 0 if it is absent or implausible.
func (f Figures) Number(name string) int64 {
	n, err := strconv.ParseInt(f[name], 10, 64)
	if err != nil || n < 0 || n > MaxFigure {
		return 0
	}
	return n
}

// Growth returns by how much a counter has grown. One that fell has begun again at 0.
func (f Figures) Growth(before Figures, name string) int64 {
	now, was := f.Number(name), before.Number(name)
	if now < was {
		return now
	}
	return now - was
}
