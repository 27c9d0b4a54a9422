package main

import (
	"fmt"
	"io"
	"time"

	"github.com/attunekv/attune/internal/report/status"
)

// copyProgress is the progress of copying items from one set of shards to another.
type copyProgress struct {
	Items   int64  // items in the source shards; 0 if the controller does not report the number
	Copied  int64  // items copied so far; an item that changes is copied again
	Skipped int64  // items that stay in the source shards
	Waits   string // why the copy does not go on now
}

func progressOf(c *status.KeyspaceChange) copyProgress {
	return copyProgress{c.Items, c.Copied, c.Skipped, c.Waits}
}

// reportEvictions prints how many items a change has cost, if any.
func reportEvictions(out io.Writer, items int64) {
	if items > 0 {
		fmt.Fprintf(out, "Items evicted to make room: %d.\n", items)
	}
}

// total estimates how many items are to be copied. The exact number is unknown, because only a pass over all
// keys shows which of them have the prefix of the keyspace.
func (p copyProgress) total() string {
	if p.Skipped == 0 {
		return fmt.Sprint(p.Items)
	}
	share := float64(p.Copied) / float64(p.Copied+p.Skipped)
	return fmt.Sprintf("about %.0f", share*float64(p.Items))
}

// done describes how many items have been copied.
func (p copyProgress) done() string {
	switch examined := p.Copied + p.Skipped; {
	case p.Waits != "":
		return fmt.Sprintf("copied %d of %d items; waiting, as %s", p.Copied, p.Items, p.Waits)
	case p.Items == 0:
		return fmt.Sprintf("copied %d items", p.Copied)
	case examined >= p.Items:
		return fmt.Sprintf("copied %d items; finishing with those that have changed", p.Copied)
	default:
		return fmt.Sprintf("copied %d of %s items (%d%%)", p.Copied, p.total(), 100*examined/p.Items)
	}
}

// progressMeter derives the rate and the time left from reports of progress.
type progressMeter struct {
	first copyProgress // the last report before anything was examined, or else the first one
	began time.Time
}

func (m *progressMeter) observe(p copyProgress, now time.Time) {
	if m.began.IsZero() || p.Copied+p.Skipped == 0 {
		m.first, m.began = p, now
	}
}

// line describes a report that was observed at now.
func (m *progressMeter) line(p copyProgress, now time.Time) string {
	examined, took := p.Copied+p.Skipped, now.Sub(m.began).Seconds()
	gained := examined - m.first.Copied - m.first.Skipped
	left := p.Items - examined
	complete := left <= 0 && p.Items > 0
	if gained <= 0 || took <= 0 || complete || p.Waits != "" {
		return p.done()
	}
	text := fmt.Sprintf("%s, %.0f/s", p.done(), float64(p.Copied-m.first.Copied)/took)
	if left > 0 {
		seconds := float64(left) * took / float64(gained)
		text += fmt.Sprintf(", about %v left", time.Duration(max(seconds, 1))*time.Second)
	}
	return text
}
