package view

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/status"
)

func TestFirstLineWarnsOfApplications(t *testing.T) {
	logins, commands := status.Trouble{Kind: status.LoginsFail}, status.Trouble{Kind: status.ApplicationFails}
	for want, troubles := range map[string][]status.Trouble{
		"ok":                                    nil,
		"ok, but logins fail":                   {logins},
		"ok, but commands of applications fail": {commands},
		"ok, but logins and commands of applications fail": {commands, logins},
	} {
		if got := newClusterState(&status.Cluster{Troubles: troubles}, nil).headline(); got != want {
			t.Errorf("the first line ends in %q, want %q", got, want)
		}
	}
}

func TestTablesOfApplicationsAndProxies(t *testing.T) {
	load := status.Load{Commands: 910, Failed: 3, HitRatio: new(0.96), CachedRatio: new(0.61), P99: new(0.002)}
	all := status.Applications{
		Applications: []status.Application{{Name: "shop", Proxies: 2, Load: load, Memory: new(int64(12 << 20))}, {Name: "user/ops"}},
		Proxies: []status.Proxy{
			{
				Application: "shop", Address: "10.0.1.7", Machine: "web1", Listen: "127.0.0.1:11211",
				Version: "v0.11.0", Issued: time.Date(2027, 1, 8, 18, 25, 0, 0, time.UTC), Age: 2400, Owed: 7, Load: load,
			},
			{Application: "user/ops", Age: 185000},
		},
		Unlisted: 5,
	}
	var got strings.Builder
	(&clusterState{Applications: all.Applications}).applications(&got)
	if err := printProxies(&got, &all, false); err != nil {
		t.Fatal(err)
	}
	const want = `
APPLICATION   PROXIES   COMMANDS/S   HITS   FAILED   P99      MEMORY
shop          2         910          96%    3        2.0 ms   12 MiB
user/ops      0         0            -      0        -        -
MACHINE   ADDRESS    LISTEN            APPLICATION   VERSION   LOGIN-OF     SEEN   COMMANDS/S   FAILED   P99      CACHED   OWED
web1      10.0.1.7   127.0.0.1:11211   shop          v0.11.0   2027-01-08   2s     910          3        2.0 ms   61%      7
-         local      -                 user/ops      -         -            3m5s   0            0        -        -        0
5 further proxies, with fewer failures and debts, are not listed.
`
	if got.String() != want {
		t.Errorf("got:%s\nwant:%s", &got, want)
	}
}
