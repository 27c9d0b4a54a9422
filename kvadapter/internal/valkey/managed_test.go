package valkey_test

import (
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

func TestMeasureFollowsValkey(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t)
	m := kvtest.OpenManaged(t, "valkey://cache@"+server.Addr+"?password_file="+addDocumentedUser(t, server, "cache", "secret"))
	if got := m.MustMeasure(); got != (kvadapter.Measurement{ReportsResets: true}) {
		t.Errorf("without a limit: %+v", got)
	}
	kvtest.MustFail(t, m.ProbeOne("k", kvtest.Record(1, "v")), kvadapter.ErrNotFound)
	kvtest.Say(t, server, "CONFIG SET maxmemory 64mb")
	kvtest.Say(t, server, "FLUSHDB")
	if got := m.MustMeasure(); got.Capacity < 48<<20 || got.Capacity > 60<<20 || got.Resets != 1 {
		t.Errorf("after a flush and with a limit: %+v", got)
	}
}

func TestValkeyWithoutScriptsSparesNewerRecords(t *testing.T) {
	server := attunetest.StartValkey(t)
	kvtest.Say(t, server, "ACL SETUSER default -eval")
	kvtest.MustSpareNewer(t, kvtest.OpenValkey(t, "valkey://"+server.Addr+"?timeout=2m"))
}
