package health

import (
	"strings"
	"testing"
)

func TestLearnersDoNotCountForTheQuorum(t *testing.T) {
	t.Parallel()
	for members, want := range map[string]string{
		"ready/leader ready/voter failed/voter ready/learner": "2 of 3 voters are up: one more failure costs the quorum",
		"ready/voter failed/voter failed/voter ready/learner": "1 of 3 voters are up, which is no quorum",
		"ready/leader ready/voter ready/voter failed/learner": "3 of 3 voters are up: 1 more may fail",
	} {
		var out strings.Builder
		verdict := Judge(clusterOf(members))
		verdict.Degraded.Text(&out)
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s: want %q in\n%s", members, want, &out)
		}
	}
}
