package settings

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
)

func TestOnlyALoneControllerIsNotLinearizableByDefault(t *testing.T) {
	for args, want := range map[string]consistency.Level{
		"":                                    consistency.Eventual,
		"--data-dir /d --gossip 127.0.0.1:0":  consistency.Eventual,
		"--data-dir /d":                       consistency.Linearizable,
		"--backend pebble:///d":               consistency.Linearizable,
		"--expect 3":                          consistency.Linearizable,
		"--join a:1 --expect 1":               consistency.Linearizable,
		"--join a:1,b:1 --consistency=":       consistency.Linearizable,
		"--shards 4":                          consistency.Linearizable,
		"--join a:1,b:1 --consistency causal": consistency.Causal,
	} {
		s := mustResolve(t, strings.Fields(args))
		chosen := strings.HasSuffix(args, "causal")
		if s.Level != want || s.LevelIsDefault == chosen || s.Declared.Level != want {
			t.Errorf("%q: level %v, declared as %v, is default: %v; want %v", args, s.Level, s.Declared.Level, s.LevelIsDefault, want)
		}
	}
}

func TestExpectIsTheLengthOfJoin(t *testing.T) {
	for args, want := range map[string]int{
		"":                                  1,
		"--join a:1 --expect 3":             3,
		"--join a:1,a:2,b:1,c:1":            4,
		"--join a:1,b:1,a:1":                2,
		"--join 127.0.0.1,192.0.2.1":        2,
		"--join a:1,b:1,c:1,d:1 --expect 1": 1,
	} {
		if got := mustResolve(t, strings.Fields(args)).Expect; got != want {
			t.Errorf("%q: expect is %d, want %d", args, got, want)
		}
	}
}

func TestOneEntryOfJoinNeedsExpect(t *testing.T) {
	for _, args := range []string{"--join a:1", "--join a:1,a:1", "--join 127.0.0.1", "--join 127.0.0.1:7946", "--join a:1 --data-dir d"} {
		if _, err := resolve(t, strings.Fields(args)); err == nil || !strings.Contains(err.Error(), "--join: one entry") {
			t.Errorf("%q: %v", args, err)
		}
		mustResolve(t, strings.Fields(args+" --expect 1"))
	}
}

func TestChartPromisesUniqueNames(t *testing.T) {
	if mustResolve(t, nil).UniqueNames {
		t.Error("names count as unique by default")
	}
	variable := "{name: " + EnvName("unique-names") + `, value: "true"}`
	if !strings.Contains(textOf(t, "../../../../deploy/kubernetes/manifests/cache.yaml"), variable) {
		t.Errorf("the pods lack %s", variable)
	}
}

func TestLoginsNeedAChoiceOfPeerTLS(t *testing.T) {
	const cluster = "--expect 3 --peer 10.0.0.1:7400 "
	const certificate = " --tls-cert /c --tls-ca /ca"
	for args, refused := range map[string]bool{
		cluster + "--auth-file /u":                                               true,
		cluster + "--auth-file /u --peer :7400":                                  true,
		cluster + "--listen mtls:10.0.0.1:1" + certificate:                       true,
		cluster + "--listen tls:10.0.0.1:1 --tls-auth-clients yes" + certificate: true,
		"--data-dir /d --peer 10.0.0.1:7400 --auth-file /u":                      true,

		cluster: false,
		cluster + "--listen tls:10.0.0.1:1" + certificate:           false,
		cluster + "--auth-file /u --peer-tls off":                   false,
		cluster + "--auth-file /u --peer-tls require" + certificate: false,
		cluster + "--auth-file /u --tls-dir /t":                     false,
		cluster + "--auth-file /u --peer 127.0.0.1:7400":            false,
		"--peer 10.0.0.1:7400 --auth-file /u":                       false, // a lone controller opens no peer port
	} {
		_, err := resolve(t, strings.Fields(args))
		if (err != nil) != refused || (refused && !strings.Contains(err.Error(), "peer-tls = off")) {
			t.Errorf("%q: %v; want a refusal: %v", args, err, refused)
		}
	}
}
