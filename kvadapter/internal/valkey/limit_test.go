package valkey_test

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/header"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// mustLimit requires that the largest record has limit bytes, and that a larger one does not harm its batch.
func mustLimit(t *testing.T, m kvtest.Managed, limit int) {
	t.Helper()
	if got := m.MustMeasure().ItemLimit.Bytes; got != int64(limit) {
		t.Fatalf("the limit is %d, want %d", got, limit)
	}
	largest := strings.Repeat("v", limit-header.Size)
	if err := m.Takes(kvtest.Key("k"), len(largest)); err != nil {
		t.Error(err)
	}
	kvtest.MustFail(t, m.Takes(kvtest.Key("k"), len(largest)+1), kvadapter.ErrTooLarge, "proto-max-bulk-len")

	// A peer whose server has a higher limit may have accepted the value.
	writes := []kvadapter.Write{
		{Key: kvtest.Key("too large"), Record: kvtest.Record(1, largest+"v")},
		{Key: kvtest.Key("largest"), Record: kvtest.Record(1, largest)},
		{Key: kvtest.Key("small"), Record: kvtest.Record(1, "v")},
	}
	errs := make([]error, len(writes))
	m.WriteMulti(t.Context(), writes, errs)
	kvtest.MustFail(t, errs[0], kvadapter.ErrTooLarge)
	if errs[1] != nil || errs[2] != nil {
		t.Errorf("the other writes: %v", errs[1:])
	}
}

func TestValuesAboveTheLimitOfValkeyAreRefused(t *testing.T) {
	t.Parallel()
	for _, user := range []string{"default", "cache"} { // the user of the manual may not run CONFIG
		t.Run(user, func(t *testing.T) {
			server := attunetest.StartValkey(t)
			m := kvtest.OpenManaged(t, "valkey://"+user+"@"+server.Addr+"?password_file="+addDocumentedUser(t, server, "cache", "secret"))
			for _, limit := range []int{1_500_000, 1 << 20, 2 << 20, 2 << 20} {
				kvtest.Say(t, server, "CONFIG SET proto-max-bulk-len %d", limit)
				mustLimit(t, m, limit)
			}
			kvtest.Say(t, server, "CONFIG SET proto-max-bulk-len 1gb")
			m.MustMeasure()
			if err := m.Takes(kvtest.Key("k"), 100<<20); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestLimitOfAClusterWithoutConfig(t *testing.T) {
	members := startCluster(t)
	for _, member := range members {
		kvtest.Say(t, member, "CONFIG SET proto-max-bulk-len 2mb")
		kvtest.Say(t, member, "ACL SETUSER default -config")
	}
	mustLimit(t, kvtest.OpenManaged(t, "valkey://"+members[0].Addr), 2<<20)
}
