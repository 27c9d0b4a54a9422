package bootclock

import "time"

// Or returns replacement, or [Now] if that is nil.
func Or(replacement func() time.Duration) func() time.Duration {
	if replacement != nil {
		return replacement
	}
	return Now
}
