package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// losePower kills controllers, and dates their files before the boot of the machine.
func (w *world) losePower(machines ...*machine) {
	w.kill(machines...)
	beforeBoot := runBegins.AddDate(-10, 0, 0)
	for _, m := range machines {
		w.eachFile(m, "*", func(path string) error { return os.Chtimes(path, beforeBoot, beforeBoot) })
	}
}

// setAside returns the logs that a controller has moved to directories whose names begin with prefix.
func (w *world) setAside(m *machine, prefix string) (logs []string) {
	w.eachFile(m, "log-*", func(path string) error {
		if strings.HasPrefix(filepath.Base(filepath.Dir(path)), prefix) {
			logs = append(logs, path)
		}
		return nil
	})
	return logs
}

// The settings name a data-dir, and no sync.
func TestSimPowerFailureLosesNothingByDefault(t *testing.T) {
	for _, machines := range []int{2, 3} {
		t.Run(fmt.Sprint(machines, " of 3"), func(t *testing.T) {
			durableLayouts(t, outerLevels, 3, func(w *world) {
				all := w.fill(w.n(1), "k", 30, "v")
				w.losePower(w.machines[:machines]...)
				w.start(w.machines[:machines]...)
				w.awaitHealthy()
				w.must(w.have(all, "v"))
			})
		})
	}
}

// logOut stores sessions and deletes them. It returns their keys, and the length that each log had in between.
func (w *world) logOut(m *machine) (sessions []string, lengths map[string]int64) {
	sessions, lengths = w.fill(m, "session", 30, "v"), make(map[string]int64)
	w.eachFile(m, "log-*", func(path string) error {
		info, err := os.Stat(path)
		if err == nil {
			lengths[path] = info.Size()
		}
		return err
	})
	w.doAll(m, history.Delete, sessions, "")
	return sessions, lengths
}

// startsEmpty starts the only controller, and requires that it serves none of the sessions, and keeps its former logs.
func (w *world) startsEmpty(sessions []string, asidePrefix string) {
	w.t.Helper()
	w.journal.damaged.Store(true)
	w.start(w.n(1))
	w.neverServe(sessions, w.n(1))
	w.awaitHealthy()
	w.must(w.have(w.fill(w.n(1), "new", 10, "v"), "v"))
	if len(w.setAside(w.n(1), asidePrefix)) == 0 {
		w.t.Error("the files were not kept")
	}
	if w.journal.count("attune snapshot salvage") == 0 {
		w.t.Error("the log does not name the command that reads the files")
	}
}

// One byte is damaged after the sets, and before the deletes. With shards, that happens to each shard with items.
func TestSimDamagedLogUndoesNoDelete(t *testing.T) {
	durableLayouts(t, allLevels, 1, func(w *world) {
		sessions, lengths := w.logOut(w.n(1))
		w.must(w.stop(w.n(1)))
		for path, at := range lengths {
			log, err := os.ReadFile(path)
			w.must(err)
			if int64(len(log)) > at {
				log[at] ^= 1
				w.must(os.WriteFile(path, log, 0o600))
			}
		}
		w.startsEmpty(sessions, "corrupt-")
	})
}

// The shards are intact, but the controller no longer knows them.
func TestSimDamagedMapUndoesNoDelete(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 1, shards: 2, replicas: 1, durable: true}, func(w *world) {
		sessions, _ := w.logOut(w.n(1))
		w.must(w.stop(w.n(1)))
		w.must(os.Truncate(filepath.Join(w.n(1).dir, "shard-0000", "identity"), 20))
		w.startsEmpty(sessions, "corrupt-")
		if logs := w.setAside(w.n(1), "unproven-"); len(logs) != w.shards {
			w.t.Errorf("of %d shards, these logs were kept: %v", w.shards, logs)
		}
	})
}

// The power fails before the system has written the deletes. attune memcached -e has this setting.
func TestSimPowerFailureWithoutSyncUndoesNoDelete(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards ", max(shards, 1)), func(t *testing.T) {
			s := shape{controllers: 1, shards: shards, replicas: 1, durable: true}
			s.tune = func(c *controller.Config) { c.Sync = "os" }
			everyLevel(t, outerLevels, s, func(w *world) {
				sessions, lengths := w.logOut(w.n(1))
				time.Sleep(time.Second)
				for path, length := range lengths {
					w.must(os.Truncate(path, length))
				}
				w.losePower(w.n(1))
				w.startsEmpty(sessions, "unproven-")
			})
		})
	}
}
