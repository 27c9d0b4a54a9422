package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/report/health"
)

// warningsWith returns the warnings of attune show that contain a text. The cluster must be ok despite them.
func (w *world) warningsWith(text string) []health.Warning {
	w.t.Helper()
	var v health.Verdict
	w.await("the cluster is ok", func() error {
		v = health.Verdict{}
		if err := w.get(w.n(1), "/api/health", &v); err != nil || v.Status != "ok" {
			return fmt.Errorf("%+v, %v", v, err)
		}
		return nil
	})
	return slices.DeleteFunc(v.Warnings, func(warning health.Warning) bool { return !strings.Contains(warning.Text, text) })
}

// The steps of "Changing the level" in levels.md, there and back.
func TestSimLevelChangesAsTheManualSays(t *testing.T) {
	for name, s := range map[string]shape{
		"two machines": recipe(twoMachinesRecipe),
		"regions":      recipe(regionsRecipe),
		"sessions":     sessionsBesideEventualKeys(),
		"config.ini":   {level: eventual, controllers: 3, keyspaces: "lock: level=linearizable, img: memory=50%"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				w.changeLevel(linearizable)
				w.changeLevel(eventual)
			})
		})
	}
}

func (w *world) changeLevel(level consistency.Level) {
	const differ = "write the following lines"
	items := w.fill(w.n(1), level.String(), 20, "v")
	if !w.sharded() {
		w.divide(1, len(w.machines))
		w.shards = 1
		w.awaitHealthy()
	}
	w.must(w.setKeyspace(w.n(1), "", "level="+level.String()))
	warnings := w.warningsWith(differ)
	if len(warnings) != 1 || len(warnings[0].Controllers) != len(w.machines) || warnings[0].Lines[0] != "consistency = "+level.String() {
		w.t.Fatalf("before the files are edited: %v", warnings)
	}
	restartInTurn := func() {
		for _, m := range w.machines {
			w.restart(m)
			w.awaitHealthy()
		}
		w.awaitValues(items, "v")
	}
	w.level = level // with this line alone, img: gets a level that it never had
	restartInTurn()
	for _, line := range warnings[0].Lines[1:] {
		w.keyspaces = strings.TrimPrefix(line, "keyspaces = ")
	}
	restartInTurn()

	table := w.keyspaceTable().Setting
	_ = w.stop(w.machines...) // without data-dir, the last one reports the loss
	w.start(w.machines...)
	w.awaitHealthy()
	if left := w.warningsWith(differ); len(left) > 0 || w.keyspaceTable().Setting != table {
		w.t.Errorf("after a restart of all: %v, and %s instead of %s", left, w.keyspaceTable().Setting, table)
	}
	if w.durable {
		w.awaitValues(items, "v")
	}
}

func TestSimNewcomerRefusesAWeakerCluster(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3, shards: 2}, func(w *world) {
		w.tune = func(c *controller.Config) { c.Level = linearizable }
		newcomer := w.addMachine()
		w.start(newcomer)
		if err := w.awaitExit(newcomer); !strings.Contains(fmt.Sprint(err), "the level of the cluster is eventual") {
			w.t.Errorf("it has ended with %v", err)
		}
	})
}

func TestSimCheckKnowsTheKeyspacesOfTheDataDirectory(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3, shards: 2, durable: true}, func(w *world) {
		w.must(w.setKeyspace(w.n(1), "big:", "max-item-size=1MiB"))
		time.Sleep(time.Second)
		cfg := w.config(w.n(2))
		if warnings, err := controller.Check(cfg); err != nil || !strings.Contains(fmt.Sprint(warnings), "keyspaces = big: ") {
			w.t.Errorf("an outdated file: %q, %v", warnings, err)
		}
		cfg.Keyspaces, _ = keyspace.ParseTable(w.keyspaceTable().Setting)
		if warnings, err := controller.Check(cfg); err != nil || warnings != nil {
			w.t.Errorf("a current file: %q, %v", warnings, err)
		}
		for want, change := range map[string]func(c *controller.Config){
			"max-item-size": func(c *controller.Config) { c.MaxItemSize = 1 << 10 },
			"hash-tags":     func(c *controller.Config) { c.NoHashTags = true },
			"belongs to":    func(c *controller.Config) { c.Name = "other" },
		} {
			cfg := w.config(w.n(2))
			change(&cfg)
			if _, err := controller.Check(cfg); !strings.Contains(fmt.Sprint(err), want) {
				w.t.Errorf("%s: %v", want, err)
			}
		}
	})
}

func TestSimExpiryOfCertificatesIsAnnounced(t *testing.T) {
	simulateStart(t, shape{level: eventual, controllers: 2}, func(w *world) {
		const month = 30 * 24 * time.Hour
		ca, err := tlsfiles.NewCA("ca", time.Now().Add(2*month))
		w.must(err)
		file := filepath.Join(w.dir, "n2.pem")
		renew := func(validFor time.Duration) {
			cert, key, err := ca.Issue("n2", []string{"n2"}, time.Now().Add(-12*month), time.Now().Add(validFor))
			w.must(err)
			w.must(os.WriteFile(file, append(cert, key...), 0o600))
		}
		renew(month + time.Minute)
		w.start(w.n(1))
		w.tune = func(c *controller.Config) { c.TLS.Cert = file }
		w.start(w.n(2))
		w.awaitHealthy()
		if early := w.warningsWith(""); len(early) > 0 {
			w.t.Errorf("more than 30 days before: %v", early)
		}
		time.Sleep(time.Minute)
		if len(w.warningsWith("n2.pem expires on")) != 1 {
			w.t.Error("no warning within 30 days")
		}
		w.requireText(w.n(2), "/api/node", "n2.pem expires on") // it has the lines of the log
		renew(10 * time.Second)
		w.awaitProblems("n2 has an expired certificate")
		w.must(w.allReady())
		renew(month + time.Hour)
		if left := w.warningsWith(""); len(left) > 0 {
			w.t.Errorf("after the renewal: %v", left)
		}
	})
}

func TestSimRestartOfAllServersIsShown(t *testing.T) {
	noHotCache := func(c *controller.Config) { c.HotCache = 0 } // it would restore so few values
	for _, controllers := range []int{1, 3} {
		everyLevel(t, outerLevels, shape{controllers: controllers, serversEach: 1, tune: noHotCache}, func(w *world) {
			w.fill(w.n(1), "k", 100, "v")
			time.Sleep(10 * time.Second)
			if early := w.warningsWith(""); len(early) > 0 {
				w.t.Errorf("before the loss: %v", early)
			}
			for _, m := range w.machines {
				m.servers[0].Restart()
			}
			time.Sleep(30 * time.Second)
			if len(w.warningsWith("items were lost")) != 1 {
				w.t.Error("no line tells of the loss")
			}
		})
	}
}
