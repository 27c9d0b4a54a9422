package diskspace

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// A file system may report plenty of free bytes and yet refuse a write, as under the quota of a user. So a disk
// also counts as full for as long as a write waits for space.

// refusalLasts is longer than the pause between two attempts of a write.
const refusalLasts = 2 * checkInterval

// refusal is an attempt to write that has lacked space.
type refusal struct {
	err error // wraps ErrFull
	at  time.Time
}

// LacksSpace reports whether err is that of a write for which the disk or a quota has no room.
func LacksSpace(err error) bool {
	return err != nil && slices.ContainsFunc(noSpace, func(code error) bool { return errors.Is(err, code) })
}

// AwaitSpace reports whether a write that has returned err should be repeated, because it has only lacked space. If so,
// it pauses first. The write thus becomes overdue, like one that hangs.
func (w *Watch) AwaitSpace(err error) bool {
	if w == nil || !LacksSpace(err) {
		return false
	}
	r := &refusal{fmt.Errorf("%w: %w: make room there, and check quotas and inodes", ErrFull, err), time.Now()}
	for ; w != nil; w = w.parent {
		w.refused.Store(r)
	}
	time.Sleep(checkInterval)
	return true
}
