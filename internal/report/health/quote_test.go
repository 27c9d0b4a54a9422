package health

import (
	"fmt"
	"strings"
	"testing"
)

func TestAdviceQuotesANameForTheShell(t *testing.T) {
	for name, want := range map[string]string{"n2": "attune leave n2", "r&d-2": "attune leave 'r&d-2'"} {
		var s judgement
		s.adviseLeave([]string{name})
		if advice := fmt.Sprint(s.Degraded); !strings.Contains(advice, want) {
			t.Errorf("%s lacks %q", advice, want)
		}
	}
}
