package main

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

func TestLeaveOfADeadMember(t *testing.T) {
	t.Parallel()
	cluster := threeIn(t, t.TempDir(), "--consistency", "eventual")
	shows := func(text string, times int) {
		t.Helper()
		attunetest.Eventually(t, "show says "+text, func() bool {
			out, _, _ := run(t, "", "show", "-s", cluster[0].addr)
			return strings.Count(out, text) == times
		})
	}
	shows(" equal ", 2)
	if err := cluster[2].Process.Kill(); err != nil {
		t.Fatal(err)
	}
	<-cluster[2].ended
	shows("problem: n3 cannot be reached", 1)
	attunetest.Eventually(t, "n2 knows of the failure, too", func() bool {
		return strings.Contains(cluster[1].get(t, "/api/health"), "n3 cannot be reached")
	})
	if out, errs, code := run(t, "", "leave", "n3", "--admin", cluster[0].admin); code != 0 || !strings.HasPrefix(out, "n3 is forgotten at n1, n2.") {
		t.Errorf("%d %s%s", code, out, errs)
	}
	shows("sees it: ok", 1)
}
