package sim

import (
	"bufio"
	"embed"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica"
)

// sequenceFiles list the sequences that end as they could not on one memcached. To write the files anew, set
// ATTUNE_SIM_GOLDEN to the absolute path of their directory, and run the test without -short.
//
//go:embed testdata/sequences
var sequenceFiles embed.FS

// Every short sequence of commands gets a key of its own, and thousands are played through each partition. See "Short sequences"
// in docs/design/simulation.md.
func TestSimShortSequences(t *testing.T) {
	inParallel(t)
	for name, sample := range map[string]bool{"all": false, "sample": true} {
		if !isolated && sample != testing.Short() { // the process of a run does not get -short
			continue
		}
		t.Run(name, func(t *testing.T) {
			inParallel(t)
			t.Run("retransmitted", func(t *testing.T) { testSequences(t, sample, false) })
			t.Run("shed", func(t *testing.T) { testSequences(t, sample, true) })
		})
	}
}

// playsPerPartition is so low that each side retransmits all of its commands before it receives those of the other, as it
// does after a partition with few commands.
const playsPerPartition = 8000

func testSequences(t *testing.T, sample, sheds bool) {
	var owners ownerFinder
	tune := func(c *controller.Config) {
		c.MemoryLimit = 5 << 30 // so that the rings and the notes hold all commands
		if sheds {
			c.MemoryLimit = 16 << 20
		}
		if c.Name == "n1" {
			owners.attach(c)
		}
	}
	everyLevel(t, gossipLevels, shape{controllers: 3, tune: tune}, func(w *world) {
		sequences := shortSequences()
		if sample {
			sequences = slices.DeleteFunc(sequences, func(sequence) bool { return w.rand.IntN(8) > 0 })
		}
		var plays []play
		for i, seq := range sequences {
			for _, owner := range sideNames {
				plays = append(plays, play{seq, owner, owners.keyAt(owner, fmt.Sprint(seq.flushPrefix(), i))})
			}
		}
		batch := playsPerPartition
		if sheds { // then no command is retransmitted
			batch = len(plays)
		}
		values := make(map[string]int)
		for some := range slices.Chunk(plays, batch) {
			w.playAcrossPartition(some, sheds)
			maps.Copy(values, w.finalValues(some))
			w.awaitMembers()
		}
		w.judgePlays(plays, values, sheds)
	})
}

// play is a sequence on a key.
type play struct {
	sequence
	owner string // of the key, before and after the partition
	key   string
}

// ownerFinder asks a controller with one shard for the owners of keys.
type ownerFinder struct {
	engine  atomic.Pointer[consistency.Engine]
	replica atomic.Pointer[replica.Replica]
}

func (f *ownerFinder) attach(c *controller.Config) {
	c.Hooks.Wrap = func(e consistency.Engine) consistency.Engine {
		f.engine.Store(&e)
		return e
	}
	c.Hooks.Observe = func(_ int, _ consistency.Level, r *replica.Replica) func() {
		f.replica.Store(r)
		return func() {}
	}
}

// keyAt returns a key with a prefix that a controller owns.
func (f *ownerFinder) keyAt(owner, prefix string) string {
	engine := (*f.engine.Load()).(interface{ Owner(attune.KeyHash) string })
	for i := 0; ; i++ {
		key := fmt.Sprint(prefix, "-", i)
		if engine.Owner(f.replica.Load().Hash([]byte(key))) == owner {
			return key
		}
	}
}

// playAcrossPartition stores the first value of each key, executes the commands while n3 is cut off, and heals the partition.
func (w *world) playAcrossPartition(plays []play, sheds bool) {
	var sets []string
	for _, p := range plays {
		sets = append(sets, storage("set", p.key, firstValue))
	}
	w.sendAll(w.n(1), sets)
	w.bury(w.n(1), "early", 1)
	w.awaitCollected() // the values are now older than the horizon

	w.partition(w.n(3))
	time.Sleep(settling)
	for position := range longestSequence {
		for _, side := range sideNames {
			var commands []string
			for _, p := range plays {
				if position < len(p.sequence) && p.sequence[position].side == side {
					commands = append(commands, p.text(position, p.key))
				}
			}
			slices.Sort(commands)
			w.sendAll(w.named(side), slices.Compact(commands)) // one flush serves many keys
		}
	}
	if sheds {
		// Without this, the results would depend on how many of the commands the ring of n1 still holds.
		w.pour(w.n(1), slices.Repeat([]string{"large"}, 400), apartValue, 10, 10*time.Millisecond)
		w.shed(w.n(3))
	}

	w.heal()
	w.awaitReplication()
	time.Sleep(collecting) // the agreement on a horizon compares all replicas
}

// sendAll sends commands that have responses of one line, requires that none fails, and gives them time to replicate.
func (w *world) sendAll(m *machine, commands []string) {
	w.t.Helper()
	c, err := w.target(m).Connect(clientTimeout)
	w.must(err)
	defer c.Close()
	responses := bufio.NewScanner(c)
	for chunk := range slices.Chunk(commands, 1000) {
		c.SetDeadline(time.Now().Add(clientTimeout))
		_, err := c.Write([]byte(strings.Join(chunk, "")))
		w.must(err)
		for _, command := range chunk {
			if !responses.Scan() || strings.Contains(responses.Text(), "ERROR") {
				w.t.Fatalf("%q at %v: %q, %v", command, m, responses.Text(), responses.Err())
			}
		}
	}
	time.Sleep(100 * time.Millisecond)
}

// finalValues requires that the controllers agree, and returns the value of each key.
func (w *world) finalValues(plays []play) map[string]int {
	var keys []string
	for _, p := range plays {
		keys = append(keys, p.key)
	}
	survey := history.Survey{Nodes: make(map[string]map[string]history.Outcome)}
	for _, m := range w.machines {
		read, err := history.ReadAll(w.target(m), keys)
		w.must(err)
		survey.Nodes[m.name] = read
	}
	w.must(survey.Agree())
	values := make(map[string]int)
	for key, out := range survey.Nodes["n1"] {
		if out.Status == history.Miss {
			values[key] = noValue
			continue
		}
		value, err := strconv.Atoi(out.Value)
		w.must(err)
		values[key] = value
	}
	return values
}

// String returns the line of a result in a golden file.
func (r result) String() string {
	if r.final == noValue {
		return fmt.Sprint(r.sequence, " = miss")
	}
	return fmt.Sprint(r.sequence, " = ", r.final)
}

func sequenceFile(sheds bool) string {
	if sheds {
		return "shed.txt"
	}
	return "retransmitted.txt"
}

// judgePlays requires that the manual admits each result that no order explains, and that the golden file lists exactly
// these results. One file serves both levels and both owners.
func (w *world) judgePlays(plays []play, values map[string]int, sheds bool) {
	text, err := sequenceFiles.ReadFile("testdata/sequences/" + sequenceFile(sheds))
	w.must(err)
	listed := make(map[string]string) // the lines, by their sequences
	for line := range strings.SplitSeq(string(text), "\n") {
		commands, _, _ := strings.Cut(line, " = ")
		listed[commands] = line
	}

	byClass := make(map[*anomaly][]string)
	var unadmitted, changed []string
	for _, p := range plays {
		r := result{p.sequence, values[p.key]}
		line := ""
		if !r.someOrderLeaves(r.final) {
			line = r.String()
			class := r.classify(sheds)
			byClass[class] = append(byClass[class], line)
			if class == nil {
				unadmitted = append(unadmitted, fmt.Sprintf("%v, with owner %s", r, p.owner))
			}
		}
		if want := listed[p.sequence.String()]; line != want {
			changed = append(changed, fmt.Sprintf("%v, with owner %s; the file has %q", r, p.owner, want))
		}
	}

	w.requireNone("fit no order, and no sentence of the manual", unadmitted)
	if dir := os.Getenv("ATTUNE_SIM_GOLDEN"); dir != "" {
		w.writeAnomalies(filepath.Join(dir, sequenceFile(sheds)), byClass)
		return
	}
	w.requireNone("differ from "+sequenceFile(sheds), changed)
}

func (w *world) requireNone(problem string, results []string) {
	w.t.Helper()
	if len(results) > 0 {
		w.t.Errorf("%d results %s, such as:\n%s", len(results), problem, strings.Join(results[:min(len(results), 20)], "\n"))
	}
}

func (w *world) writeAnomalies(path string, byClass map[*anomaly][]string) {
	if w.level != eventual { // the runs of both levels would write the file at the same time
		return
	}
	var text strings.Builder
	text.WriteString("# Written by TestSimShortSequences. sequences_model_test.go explains the digits of the values.\n")
	for i, a := range anomalies {
		lines := slices.Compact(byClass[&anomalies[i]])
		if len(lines) > 0 {
			fmt.Fprintf(&text, "\n# %s (%d)\n%s\n", a.name, len(lines), strings.Join(lines, "\n"))
		}
	}
	w.must(os.WriteFile(path, []byte(text.String()), 0o644))
}
