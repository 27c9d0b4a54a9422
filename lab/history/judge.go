package history

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Trial is a history, with the level and rules for its checks.
type Trial struct {
	Level    string // linearizable, sequential, causal or eventual
	Workload Workload
	History  History
	// Final is the content of all controllers at the end, without writes; nil if unknown. Again
	// is their content somewhat later.
	Final, Again *Survey
	// Rules are for the levels causal and eventual, Expiry for the workload Expiring.
	Rules  Rules
	Expiry ExpiryRules
	// LostAt returns from when on the data of an event may be lost, or Forever; nil means Forever. It is for the workload
	// MixedLevels, which also uses the Slack of Expiry.
	LostAt func(Event) int64
	// UnnoticedUntil returns the peers that believe that the controller of an event is shut down, each with the time at
	// which it learns better. Until then, their stronger reads may miss the version of the event. It may be nil, and is
	// for the workload MixedLevels at causal and eventual.
	UnnoticedUntil func(Event) map[string]int64
	// Process defines the program order for the levels linearizable and sequential; nil is
	// BySession.
	Process Process
	// Sharded: commands have an order, and dependencies, only within a group of keys, see [Workload.Tags].
	Sharded bool
	// StableMembers: no controller was partitioned, started or stopped during the history. Then only
	// one of several cas of one version succeeds, and no increment is lost, at any level.
	StableMembers bool
	// Begin is the initial value of the counter of Increments.
	Begin uint64
	// Unsearched skips the search of [Linearizable], for histories with too much concurrency.
	Unsearched bool
	// Deadline and Overdue are the arguments limit and excused of [Deadlines]. A Deadline of 0 skips that check.
	Deadline time.Duration
	Overdue  func(e Event) bool
	// Dir is the directory for the drawings of [Linearizable].
	Dir string
}

// Finding is the result of a checker.
type Finding struct {
	Check string
	Err   error // nil: no violation. ErrUndecided: no result
}

// Leaderless reports whether controllers execute commands independently at a level.
func Leaderless(level string) bool { return level == "causal" || level == "eventual" }

// Judge runs all checkers for the level and the workload.
func (t *Trial) Judge() []Finding {
	if t.Workload.Name == Bursts.Name {
		return t.judgeBursts()
	}
	var all []Finding
	find := func(check string, err error) { all = append(all, Finding{check, err}) }
	h, rules := t.History, t.rules()
	if t.Deadline > 0 {
		find("deadlines", Deadlines(h, t.Deadline, t.Overdue))
	}
	mixed := t.Workload.Name == MixedLevelsName
	if mixed {
		find("reads as asked", ReadsAsAsked(h, ReadRules{t.Level, t.Expiry.Slack, rules.Lossy, t.LostAt, t.UnnoticedUntil}))
		// All other reads keep the order of their connection.
		h = slices.DeleteFunc(slices.Clone(h), func(e Event) bool { return e.Op.Read.Level == "eventual" })
	}
	switch {
	case t.Workload.Name == Expiring.Name:
		expiry := t.Expiry
		expiry.Shared = t.Level == "linearizable"
		find("expiry", Expired(h, expiry))
		if !Leaderless(t.Level) {
			find("version order", t.each(h, VersionOrder))
		}
		return all
	case t.Level == "causal":
		find("causal", t.each(h, func(h History) error { return Causal(h, rules) }))
		if t.Workload.Name == Chained.Name {
			find("chains", t.each(h, Chains))
		}
	case t.Level == "eventual":
		find("eventual", Eventual(h, rules))
	case t.Level == "sequential", t.Level == "linearizable":
		process := t.Process
		if process == nil {
			process = BySession
		}
		if t.Final != nil {
			h = h.With(*t.Final)
		}
		find("sequential", t.each(h, func(h History) error { return Sequential(h, process) }))
		if t.Level == "linearizable" && !mixed {
			find("fresh reads", FreshReads(h))
			if !t.Unsearched {
				find("linearizable", Linearizable(h, t.Dir))
			}
		}
	default:
		find("level", fmt.Errorf("no checker for the level %q", t.Level))
	}
	if t.StableMembers && Leaderless(t.Level) {
		find("one winner", OneWinner(h))
	}
	if t.Final == nil {
		return all
	}
	if Leaderless(t.Level) {
		find("converged", Converged(h, *t.Final, rules))
		if t.Again != nil {
			find("settled", Settled(h.With(*t.Again), *t.Final, rules))
		}
	}
	if t.Workload.Name == hotCounter {
		find("counter", t.counted())
	}
	if t.Workload.Name == UniqueSets.Name && !t.Rules.Lossy {
		find("kept sets", t.kept())
	}
	return all
}

// rules returns t.Rules with what follows from the other fields.
func (t *Trial) rules() Rules {
	rules := t.Rules
	if t.StableMembers {
		rules.Connected = alwaysConnected
	}
	if t.Deadline > 0 {
		rules.DoneBy = t.deadlineOf
	}
	return rules
}

func alwaysConnected(string, int64, int64) bool { return true }

func (t *Trial) deadlineOf(e Event) int64 {
	if t.Overdue != nil && t.Overdue(e) {
		return Forever
	}
	return e.Call + int64(t.Deadline)
}

// judgeBursts checks the final states of the workload Bursts. The checks are the same at all levels.
func (t *Trial) judgeBursts() []Finding {
	if t.Final == nil {
		return nil
	}
	all := []Finding{{"not revived", NotRevived(t.History, *t.Final, t.Rules)}}
	if rules := t.rules(); rules.Connected != nil {
		all = append(all, Finding{"some order", SomeOrder(t.History, *t.Final, rules)})
	}
	return all
}

// each returns the first error of check, for the parts of h that have one order.
func (t *Trial) each(h History, check func(History) error) error {
	if !t.Sharded {
		return check(h)
	}
	parts := make(map[string]History)
	for _, e := range h {
		_, tag, _ := strings.Cut(e.Op.Key, "{")
		tag, _, tagged := strings.Cut(tag, "}")
		if !tagged {
			tag = e.Op.Key
		}
		parts[tag] = append(parts[tag], e)
	}
	for _, tag := range slices.Sorted(maps.Keys(parts)) {
		if err := check(parts[tag]); err != nil {
			return fmt.Errorf("shard of %q: %w", tag, err)
		}
	}
	return nil
}

// kept checks that every controller has all acknowledged sets.
func (t *Trial) kept() error {
	evictions := t.History.evictions()
	h := slices.DeleteFunc(slices.Clone(t.History), func(e Event) bool {
		return mayHaveEvicted(evictions, &e, Forever) || (t.Rules.MayLose != nil && t.Rules.MayLose(e))
	})
	for _, node := range slices.Sorted(maps.Keys(t.Final.Nodes)) {
		if _, err := KeptSets(h, t.Final.Nodes[node]); err != nil {
			return fmt.Errorf("at %s: %w", node, err)
		}
	}
	return nil
}

// counted checks the counter of Increments: exactly, if no increment may be lost.
func (t *Trial) counted() error {
	keys := t.History.Keys()
	if len(keys) != 1 {
		return fmt.Errorf("a counter has one key, not %d", len(keys))
	}
	out, _ := t.Final.final(keys[0])
	if out.Status == Miss && t.Rules.Lossy {
		return nil // its value is not known
	}
	final, err := strconv.ParseUint(out.Value, 10, 64)
	if err != nil {
		return fmt.Errorf("%s is not a number at the end: %v", keys[0], out)
	}
	count := ExactCounter
	if Leaderless(t.Level) && !t.StableMembers {
		count = BoundedCounter
	}
	_, err = count(t.History, keys[0], t.Begin, final)
	return err
}

// Undecided reports whether the checker had no result.
func (f Finding) Undecided() bool { return errors.Is(f.Err, ErrUndecided) }

// ReplicationDelay is the longest time until an acknowledged write is replicated, at the levels without a
// leader. It is usually much less, but a machine may be busy.
const ReplicationDelay = time.Second

// Loss is the loss of a controller.
type Loss struct {
	Node string
	At   int64 // by the clock of the history
	// Kept: its acknowledged writes are safe, on its disk or on other controllers.
	Kept bool
	// Executes reports whether the controller may have executed the commands for a key that clients sent to another
	// one, because only the former had the key's shard. It is nil if every controller has all keys.
	Executes func(at, key string) bool
}

// MayLose reports whether the data that an event wrote or read may be lost with a killed
// controller. Even if acknowledged writes are safe, reads may have returned writes that were
// not acknowledged yet. See [Rules].
func MayLose(losses []Loss, e Event) bool { return LostAt(losses, e) != Forever }

// LostAt returns the time of the first loss for which [MayLose] holds, or Forever.
func LostAt(losses []Loss, e Event) int64 {
	i := slices.IndexFunc(losses, func(l Loss) bool {
		if !l.affects(&e) {
			return false
		}
		// A response that arrives after the loss may have been on its way.
		return e.Node == l.Node || (l.Executes != nil && l.Executes(e.Node, e.Op.Key))
	})
	if i < 0 {
		return Forever
	}
	return losses[i].At
}

// affects reports whether a command ran so shortly before l that its data may not have been replicated. If
// acknowledged writes are kept, that concerns only the other commands.
func (l Loss) affects(e *Event) bool {
	justBefore := e.Call <= l.At && e.Return > l.At-int64(ReplicationDelay)
	return justBefore && (!l.Kept || !e.AcknowledgedWrite())
}
