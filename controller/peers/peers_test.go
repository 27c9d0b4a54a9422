package peers

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOlderPeerMayHaveBeenUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var older Older
		older.Add(1)
		time.Sleep(upgradeCheck - time.Second)
		if !older.Has(1) || older.Has(2) {
			t.Error("the wrong peer counts as older")
		}
		time.Sleep(time.Second)
		if older.Has(1) {
			t.Error("a peer is never asked again")
		}
	})
}
