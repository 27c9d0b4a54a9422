package repair

import "time"

// Every sets how often the store is looked at.
func (f *Backfiller) Every(d time.Duration) { f.every = d }
