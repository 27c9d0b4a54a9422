package index

import (
	"testing"
	"testing/synctest"
	"time"
)

// A follower applies an entry that has waited for a quorum. Its cache server has expired records in the meantime.
func TestRecordsMayExpireWhileAnEntryWaits(t *testing.T) {
	for name, test := range map[string]struct {
		entryAt, ttl time.Duration
		want         bool
	}{
		"late entry":               {100 * time.Millisecond, 2 * time.Second, true},
		"late entry, longer TTL":   {100 * time.Millisecond, time.Minute, false},
		"prompt entry, after idle": {4900 * time.Millisecond, 2 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(time.UnixMilli(Epoch).Add(time.Hour)))
				var c Clock
				written := time.Now()
				c.init(written)
				c.SetTime(written.UnixMilli())
				e := Entry{version: VersionAt(c.Now())}
				e.SetExpires(c.At(written.Add(test.ttl)))

				time.Sleep(5 * time.Second)
				c.SetTime(written.Add(test.entryAt).UnixMilli())
				if got := c.MayHaveOutlived(&e); got != test.want {
					t.Errorf("MayHaveOutlived is %v", got)
				}
			})
		})
	}
}
