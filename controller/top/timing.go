package top

import (
	"time"

	"github.com/attunekv/attune"
)

// Wait is what a session can wait for.
type Wait uint8

// The kinds of waits.
const (
	Queue    Wait = iota // memory, or a place among the writes in progress
	Cutover              // the end of a change of the shards
	Barrier              // a read barrier
	Fetch                // a value of a backend, a peer or the old fleet
	Write                // the engine: a quorum, the log, the backend
	Shards               // commands for several shards, or for a shard on a peer
	OldFleet             // the old fleet, before a write
	numWaits
)

var waitNames = [numWaits]string{"queue", "cutover", "read barrier", "fetch", "write", "shards", "old fleet"}

// timing follows the commands that a client has sent together, until they are answered. It reads no clock: it uses the
// times of the steps.
type timing struct {
	waited  [numWaits]time.Duration
	since   time.Time // when the current wait began; zero if there is none
	current Wait

	// These identify the command that represents the batch: the last one that waited, or else the first.
	named bool
	verb  attune.Verb
	key   []byte
}

func (t *timing) name(op *attune.Op) {
	t.named, t.verb, t.key = true, op.Verb, append(t.key[:0], op.Key.Text...)
}

func (t *timing) resume(now time.Time) {
	if !t.since.IsZero() {
		t.waited[t.current] += now.Sub(t.since)
		t.since = time.Time{}
	}
}

// Begin is called with the op that a batch begins with, or nil.
func (p *Probe) Begin(op *attune.Op) {
	if !p.timing.named && op != nil {
		p.timing.name(op)
	}
}

// Await is called when the session has to wait. op is the current one, or nil.
func (p *Probe) Await(w Wait, op *attune.Op) {
	p.timing.current, p.timing.since = w, p.now
	if op != nil {
		p.timing.name(op)
	}
}

// Answered is called when a batch has been answered, with its number of commands and the time since their arrival.
func (p *Probe) Answered(commands int, took time.Duration) {
	t := &p.timing
	if t.named && commands > 0 && p.sampler.window.isSlow(took) {
		p.sampler.window.addSlow(p.describe(commands, took), p.now)
	}
	t.named, t.waited = false, [numWaits]time.Duration{}
}

var verbNames = [...]string{
	attune.Get: "get", attune.Set: "set", attune.Add: "add", attune.Replace: "replace", attune.Append: "append",
	attune.Prepend: "prepend", attune.Delete: "delete", attune.Incr: "incr", attune.Decr: "decr", attune.Touch: "touch",
	attune.Flush: "flush",
}

func (p *Probe) describe(commands int, took time.Duration) Slow {
	t := &p.timing
	slow := Slow{
		Time: p.now.UTC(), Controller: p.sampler.o.Name, Client: printable(p.address), User: printable(p.user),
		Command: verbNames[t.verb], Key: printable(string(t.key)), Commands: commands, Seconds: took.Seconds(),
	}
	for w, waited := range t.waited {
		waited = min(waited, took)
		if waited > 0 {
			slow.Phases = append(slow.Phases, Phase{waitNames[w], waited.Seconds()})
			took -= waited
		}
	}
	if took > 0 {
		slow.Phases = append(slow.Phases, Phase{"execute", took.Seconds()})
	}
	return slow
}
