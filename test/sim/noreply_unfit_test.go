package sim

import (
	"errors"
	"fmt"
	"io"
	"os"
	"testing"
	"time"
)

// endsAfterNoReply reports whether a controller closes a connection after some sets with noreply. They are for so many
// keys that some are for its own shards.
func (w *world) endsAfterNoReply(m *machine) bool {
	c := w.pipeline(m)
	defer c.Close()
	var sets string
	for _, key := range keys("quiet", 20) {
		sets += fmt.Sprintf("set %s 0 0 1 noreply\r\nv\r\n", key)
	}
	w.sendOnly(c, sets)
	c.SetDeadline(time.Now().Add(30 * time.Second))
	_, err := io.ReadAll(c.replies)
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// pymemcache turns to another controller only when its connection fails.
func TestSimBadDiskResetsClientsWithNoReply(t *testing.T) {
	for name, fault := range map[string]diskFault{"hung": hungDisk, "nearly full": nearlyFullDisk, "full": fullDisk} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 3, durable: true}, func(w *world) {
				bad := w.mostNeeded()
				fault.begin(w, bad)
				w.respondsInTime(bad, fault.within+2*time.Second)
				for _, m := range w.machines {
					if ends := w.endsAfterNoReply(m); ends != (m == bad) {
						w.t.Errorf("%v has a bad disk, and the connection to %v ends: %v", bad, m, ends)
					}
				}
				w.mendDisk(bad)
				w.awaitHealthy()
				if w.endsAfterNoReply(bad) {
					w.t.Error("the connection ends after the repair")
				}
			})
		})
	}
}

// If the peers are no better off, a reset would only cost the client its reads.
func TestSimAllDisksFullKeepClientsWithNoReply(t *testing.T) {
	for name, s := range map[string]shape{"one shard": {controllers: 3}, "shards": {controllers: 3, shards: 2}} {
		s.durable = true
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				for _, m := range w.machines {
					w.fillDisk(m, belowReserve)
				}
				time.Sleep(5 * time.Second)
				if w.endsAfterNoReply(w.n(1)) {
					w.t.Error("the connection ends")
				}
			})
		})
	}
}
