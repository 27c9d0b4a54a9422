package server

import (
	"sync/atomic"
	"time"
)

const (
	// loadPeriod is the time over which a load is measured.
	loadPeriod = 100 * time.Millisecond
	// These are loads: the time in turns, in percent.
	idleLoad  = 25 // a loop below it takes streams from a busy one
	quietLoad = 50 // a loop below it lets lanes take its turns; streams return home if both loops together are below it
	busyLoad  = 75 // a loop above it passes streams on
)

// load measures how busy a loop is. Other goroutines may read percent, and call at.
type load struct {
	percent  atomic.Int32              // in the last period
	measured atomic.Pointer[time.Time] // when that has ended; nil at first
	began    time.Time                 // the current period
	busy     time.Duration             // in the current period
}

// add counts a turn, and reports whether that has ended a period.
func (m *load) add(began, ended time.Time) bool {
	m.busy += ended.Sub(began)
	period := ended.Sub(m.began)
	if period < loadPeriod {
		return false
	}
	m.percent.Store(int32(100 * m.busy / period))
	m.measured.Store(new(ended))
	m.began, m.busy = ended, 0
	return true
}

// at returns the load at a time. A loop without turns measures nothing.
func (m *load) at(now time.Time) int32 {
	if measured := m.measured.Load(); measured == nil || now.Sub(*measured) > 2*loadPeriod {
		return 0
	}
	return m.percent.Load()
}
