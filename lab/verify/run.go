package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
)

// Options configure a run.
type Options struct {
	Targets []history.Target
	// Keyspace describes the keys outside Keyspaces: see [Discover].
	Keyspace
	// Keyspaces are checked at the same time as the keys outside them, each by its own level.
	Keyspaces []Keyspace
	// NoTags is set if the cluster has no hash tags. With shards, each key is then judged by itself.
	NoTags bool
	// Time is how long clients run. The end of Run's context shortens it.
	Time time.Duration
	// Workloads run concurrently; if empty, all of [Workloads], but levels only with Keyspaces.
	Workloads []string
	// Conns is the number of connections, which the workloads of a keyspace share.
	Conns int
	// Pause is the average pause of a connection between two commands.
	Pause time.Duration
	// Slack is how much too early or too late an item may expire.
	Slack time.Duration
	// Deadline is the time after which a controller must not execute a received command; 0:
	// unknown, and not checked. For a Local cluster it is known.
	Deadline time.Duration
	// Settle is how long the controllers may take to agree once there are no writes and no
	// faults.
	Settle time.Duration
	// Seed determines the commands and the schedule of faults, but not the exact timing.
	Seed uint64
	// Local is the cluster, if faults may be injected; nil: there are none.
	Local *Local
	// StableMembers is set if no faults occur other than those that the run injects.
	StableMembers bool
	// Note is called at the beginning and end of every fault, Progress several times a second
	// with the progress of the run. Both may be nil.
	Note     func(Fault)
	Progress func(Progress)
}

// Keyspace is the keys with a prefix, which have their own level and shards.
type Keyspace struct {
	Prefix  string
	Level   string // whose guarantees are checked
	Sharded bool   // it has several shards, each with an order of its own
	// MaxValue is the size of its largest value, in bytes; 0: no limit of its own.
	MaxValue int
}

// KeyPrefix begins the keys of all runs, after the prefix of their keyspace.
const KeyPrefix = "attune-verify-"

// KeyspacesOf returns the keyspaces of a controller, each as its prefix and options.
func KeyspacesOf(t history.Target) (specs []string, err error) {
	all, err := stats(t, "attune")
	return keyspacesIn(all), err
}

// keyspacesIn returns the keyspaces that the response to stats attune lists. It lists none if there is only one.
func keyspacesIn(all map[string]string) (specs []string) {
	for name, spec := range all {
		if strings.TrimRight(name, "0123456789") == "keyspace_" {
			specs = append(specs, spec)
		}
	}
	return specs
}

// LacksTags reports whether the cluster of a controller has shards without hash tags.
func LacksTags(t history.Target) (bool, error) {
	all, err := stats(t, "attune")
	return all["hash_tags"] == "false", err
}

// Levels lists the levels that are checked, each with the prefix of its keyspace.
func (o *Options) Levels() string {
	var text strings.Builder
	text.WriteString(o.Level)
	for _, k := range o.Keyspaces {
		text.WriteString(", " + k.Prefix + " " + k.Level)
	}
	return text.String()
}

// Defaults returns the options for a cluster in normal use.
func Defaults() Options {
	return Options{Time: 10 * time.Second, Conns: 48, Pause: 8 * time.Millisecond, Slack: time.Second, Settle: 30 * time.Second}
}

// Progress is the progress of a run.
type Progress struct {
	Stage    string
	Fraction float64 // of the time that clients run
	Answered int64
}

// few is the minimal number of responses for a meaningful history.
const few = 20

// job is a running workload, and its results.
type job struct {
	space        Keyspace
	rec          *history.Recorder
	final, again *history.Survey
	h            history.History
	findings     []history.Finding
}

// largeValue is the size of the values of the workload large, in bytes.
const largeValue = 50_000

// Workloads returns the names of the workloads, in the order of reports.
func Workloads() (names []string) {
	for _, w := range all("") {
		names = append(names, w.Name)
	}
	return names
}

func all(prefix string) []history.Workload {
	list := []history.Workload{
		history.Registers, history.CASRegisters, history.Counters, history.Appends, history.Locks, history.Mixed,
		history.Removals, history.UniqueSets, history.Chained, history.Expiring, history.Large, history.Increments(prefix + "incr"),
		history.Bursts, history.MixedLevels(),
	}
	for i := range list {
		list[i].Prefix = prefix
	}
	return list
}

// Discover queries the memcache servers at addrs and returns the controllers of their cluster,
// including reachable ones that only their peers report, and their common level. dialer is used
// for the targets.
func Discover(addrs []string, dialer history.Dialer) (targets []history.Target, level string, sharded bool, err error) {
	order := []string{"linearizable", "sequential", "causal", "eventual"}
	known := make(map[string]bool)
	ask := func(addr string, must bool) (members []string) {
		stats, e := stats(history.Target{Addr: addr, Dialer: dialer}, "attune")
		if e == nil && !slices.Contains(order, stats["level"]) {
			e = fmt.Errorf("%s is not a controller of attune", addr)
		}
		if e != nil {
			if must {
				err = errors.Join(err, e)
			}
			return nil
		}
		if name := stats["name"]; !known[name] {
			known[name] = true
			targets = append(targets, history.Target{Name: name, Addr: addr, Dialer: dialer})
		}
		shards, _ := strconv.Atoi(stats["shards"])
		sharded = sharded || shards > 1
		if slices.Index(order, stats["level"]) > slices.Index(order, level) {
			level = stats["level"]
		}
		for key, line := range stats {
			// STATE, ROLE or COPY, CLIENTS ...
			name, is := strings.CutPrefix(key, "member_")
			if f := strings.Fields(line); is && len(f) > 2 && !known[name] {
				members = append(members, likeAddr(addr, f[2], stats["listen_also_"+name]))
			}
		}
		return members
	}
	var others []string
	for _, addr := range addrs {
		others = append(others, ask(addr, true)...)
	}
	for _, addr := range others {
		ask(addr, false)
	}
	slices.SortFunc(targets, func(a, b history.Target) int { return cmp.Compare(a.Name, b.Name) })
	return targets, level, sharded, err
}

// likeAddr chooses between a member's addresses first and also. It prefers the one that uses TLS exactly if
// asked does, and otherwise returns first. So clients that log in over TLS do not send their password to a
// plain address.
func likeAddr(asked, first, also string) string {
	secure := func(addr string) bool { return strings.HasPrefix(addr, "tls:") }
	if also != "" && secure(first) != secure(asked) {
		return also
	}
	return first
}

// Run runs the workloads and checks the results of their clients. It returns an error if the run was
// impossible; violations are in the report.
func Run(ctx context.Context, o Options) (*Report, error) {
	if len(o.Targets) == 0 {
		return nil, errors.New("no controllers")
	}
	r := newRun(&o)
	if len(r.jobs) == 0 {
		return nil, fmt.Errorf("no workload is called %s; there are %s", strings.Join(o.Workloads, ", "), strings.Join(Workloads(), ", "))
	}
	evicted, shards := r.evictions(), r.divisions()
	for _, j := range r.jobs {
		j.rec.Begin()
	}
	if err := r.prepare(ctx); err != nil {
		return nil, err
	}
	faults, problems := r.work(ctx)
	r.progress("settling", 1)
	// The caller's context may have ended, but the started workloads are checked all the same.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 4*o.Settle)
	defer cancel()
	r.survey(ctx)
	r.progress("judging", 1)
	lossy := r.evictions() > evicted
	divided := r.noteDivision(shards)
	r.judge(ctx, lossy, faults)
	report := r.report(faults, problems, lossy)
	if divided {
		report.Notes = append(report.Notes, dividedNote)
	}
	if left := r.remove(ctx); left != nil {
		report.Notes = append(report.Notes, fmt.Sprintf("keys that contain %s may be left: %v", r.prefix, left))
	}
	return report, nil
}

// run is the state of a run.
type run struct {
	*Options
	began  time.Time
	prefix string
	jobs   []*job
}

func newRun(o *Options) *run {
	r := &run{Options: o, began: time.Now(), prefix: fmt.Sprintf("%s%x:", KeyPrefix, rand.Uint64())}
	r.addJobs(o.Keyspace)
	for _, space := range o.Keyspaces {
		r.addJobs(space)
	}
	return r
}

// addJobs adds the workloads of a keyspace.
func (r *run) addJobs(space Keyspace) {
	workloads := slices.DeleteFunc(all(space.Prefix+r.prefix), func(w history.Workload) bool {
		if len(r.Workloads) > 0 {
			return !slices.Contains(r.Workloads, w.Name)
		}
		return w.Name == history.MixedLevelsName && len(r.Keyspaces) == 0
	})
	for i, w := range workloads {
		if space.Sharded && !r.NoTags {
			w.Tags = 4
		}
		rec := &history.Recorder{
			Targets: r.Targets, Workload: w, Seed: r.Seed + uint64(len(r.jobs)), Clients: max(1, (r.Conns+i)/len(workloads)),
			Pause: r.Pause * time.Duration(1+len(r.Keyspaces)), // the load does not grow with the keyspaces
		}
		switch w.Name {
		case history.Large.Name:
			rec.Size = min(largeValue, cmp.Or(space.MaxValue, largeValue))
		case history.MixedLevelsName:
			rec.Clients = max(rec.Clients, 12) // each kind of client on each of three controllers
		}
		r.jobs = append(r.jobs, &job{space: space, rec: rec})
	}
}

// prepare sets the items that workloads require, on all controllers.
func (r *run) prepare(ctx context.Context) error {
	for _, j := range r.jobs {
		if j.rec.Workload.Name != hot {
			continue
		}
		key := j.rec.Workload.Prefix + hot
		var err error
		for end := time.Now().Add(r.Settle); ; {
			if out := j.rec.Do(r.Targets[0], history.Op{Kind: history.Set, Key: key, Value: "0"}); out.Status == history.Stored {
				break
			} else if ctx.Err() != nil || time.Now().After(end) {
				return fmt.Errorf("%s does not store a key: %s", r.Targets[0].Name, out.Value)
			}
			time.Sleep(50 * time.Millisecond)
		}
		for _, t := range r.Targets {
			wait, cancel := context.WithTimeout(ctx, r.Settle)
			for {
				out, e := history.Read(wait, t, key)
				err = e
				if out.Status == history.Hit || err != nil {
					break
				}
				time.Sleep(5 * time.Millisecond)
			}
			cancel()
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// hot is the key, and the workload, of history.Increments.
const hot = "incr"

// work runs the clients, and injects faults meanwhile, until the time is over; then it
// continues until the cluster has recovered, and has answered enough commands.
func (r *run) work(ctx context.Context) (faults []Fault, problems []string) {
	clients, stop := context.WithCancel(context.WithoutCancel(ctx))
	var working sync.WaitGroup
	for _, j := range r.jobs {
		working.Go(func() { j.rec.Run(clients) })
	}
	timed, cancel := context.WithTimeout(ctx, r.Time)
	defer cancel()
	var breaking sync.WaitGroup
	if r.Local != nil {
		breaking.Go(func() {
			var err error
			faults, err = r.Local.injectFaults(timed, r.Seed, r.jobs, r.Note)
			if err != nil {
				problems = append(problems, err.Error())
			}
		})
	}
	ticks := time.NewTicker(200 * time.Millisecond)
	defer ticks.Stop()
	begin := time.Now()
	for timed.Err() == nil {
		select {
		case <-ticks.C:
			r.progress("working", time.Since(begin).Seconds()/r.Time.Seconds())
		case <-timed.Done():
		}
	}
	breaking.Wait()
	if len(faults) > 0 { // the clients must observe the recovery
		for before, end := r.answered(), time.Now().Add(r.Settle); r.answered() < before+few && time.Now().Before(end); {
			time.Sleep(20 * time.Millisecond)
		}
	}
	// On a busy machine the time may be over before there is enough for a verdict.
	for end := time.Now().Add(min(r.Settle, overtime*r.Time)); r.lacksAnswers() && time.Now().Before(end) && ctx.Err() == nil; {
		time.Sleep(time.Millisecond)
	}
	stop()
	working.Wait()
	return faults, problems
}

// overtime limits, as a multiple of Time, how much longer the clients run to get enough responses for a
// verdict.
const overtime = 30

// lacksAnswers reports whether a workload has too few answers for a verdict.
func (r *run) lacksAnswers() bool {
	for _, j := range r.jobs {
		if j.rec.Answered() < few {
			return true
		}
	}
	return false
}

func (r *run) answered() (n int64) {
	for _, j := range r.jobs {
		n += j.rec.Answered()
	}
	return n
}

func (r *run) progress(stage string, fraction float64) {
	if r.Progress != nil {
		r.Progress(Progress{stage, fraction, r.answered()})
	}
}

// survey reads all keys on all controllers, and again a moment later. If they do not agree or
// respond in time, the last responses are checked.
func (r *run) survey(ctx context.Context) {
	const moment = 500 * time.Millisecond
	// Each workload has the whole time, as reading the keys of the others may take long on a busy
	// machine. After one has failed to settle, the rest do not wait again.
	patience := r.Settle
	for _, j := range r.jobs {
		j.h = j.rec.History()
		if j.rec.Workload.Name == history.Expiring.Name {
			continue // its items depend on the time of the survey
		}
		wait, cancel := context.WithTimeout(ctx, patience)
		s, err := j.rec.Settle(wait, r.Targets, j.h.Keys())
		cancel()
		if len(s.Nodes) == len(r.Targets) || err == nil {
			j.final = &s
		}
		if err != nil {
			patience = 0
		}
	}
	sleep.For(ctx, moment)
	for _, j := range r.jobs {
		if j.final == nil || !history.Leaderless(j.space.Level) {
			continue
		}
		if s, err := j.rec.Survey(r.Targets, j.h.Keys()); err == nil {
			j.again = &s
		}
	}
}

// awaitCorrections surveys the keys of a job again while a check fails. If conditional commands race with sets and
// deletes, all controllers may agree on an item that its owner is about to correct.
func (r *run) awaitCorrections(ctx context.Context, j *job, trial history.Trial) {
	wait, cancel := context.WithTimeout(ctx, min(r.Settle, history.CorrectionDelay))
	defer cancel()
	violated := func(f history.Finding) bool { return f.Err != nil }
	for wait.Err() == nil && slices.ContainsFunc(j.findings, violated) {
		time.Sleep(100 * time.Millisecond)
		if s, err := j.rec.Settle(wait, r.Targets, j.h.Keys()); err == nil {
			trial.Final, trial.Again = cmp.Or(trial.Again, &s), &s
			j.findings = trial.Judge()
		}
	}
}

// judge runs the checkers for every workload.
func (r *run) judge(ctx context.Context, lossy bool, faults []Fault) {
	deadline := r.Deadline
	if r.Local != nil {
		deadline = opTimeout + r.Slack
	}
	var judging sync.WaitGroup
	for _, j := range r.jobs {
		judging.Go(func() {
			level := j.space.Level
			lost := new(losses)
			if r.Local != nil {
				lost = r.Local.lossesAt(level)
			}
			rules := history.Rules{Lossy: lossy, MayLose: lost.mayLose, Skew: r.skew(faults, deadline)}
			trial := history.Trial{
				Level: level, Sharded: j.space.Sharded, Workload: j.rec.Workload, History: j.h, Final: j.final, Again: j.again, Rules: rules,
				Expiry: history.ExpiryRules{Slack: r.Slack, Excused: r.excused(level, faults)}, StableMembers: r.StableMembers && len(faults) == 0,
				Unsearched: j.rec.Workload.Name == hot || j.rec.Workload.Name == history.UniqueSets.Name,
				Deadline:   deadline, Overdue: overdue(level, faults, deadline), LostAt: lost.lostAt,
			}
			j.findings = trial.Judge()
			races := j.rec.Workload.Name == history.Bursts.Name || j.rec.Workload.Name == history.Mixed.Name
			if races && history.Leaderless(level) {
				r.awaitCorrections(ctx, j, trial)
			}
			if lost.err != nil {
				j.findings = append(j.findings, history.Finding{Check: "lost writes", Err: lost.err})
			}
			if j.final == nil && j.rec.Workload.Name != history.Expiring.Name {
				err := fmt.Errorf("%w: not all controllers respond at the end", history.ErrUndecided)
				j.findings = append(j.findings, history.Finding{Check: "final survey", Err: err})
			}
		})
	}
	judging.Wait()
}

// skew returns [history.Rules.Skew], if the clocks are known. After a command of unknown outcome, versions may be ahead by
// its deadline. Once a clock was wrong, a write wins only over those that have arrived, which a fault can delay.
func (r *run) skew(faults []Fault, deadline time.Duration) time.Duration {
	if r.Local == nil {
		return 0
	}
	if !slices.ContainsFunc(faults, func(f Fault) bool { return f.Kind == "clock" }) {
		return deadline
	}
	var longest time.Duration
	for _, f := range faults {
		longest = max(longest, f.Until-f.At)
	}
	return longest + history.DefaultSkew
}

// excused returns [history.ExpiryRules.Excused]. With a leader, the time comes from the log: it stands still without a
// quorum, and never runs ahead. Without one, only a wrong clock prolongs a life, but any fault may put a value out of reach.
func (r *run) excused(level string, faults []Fault) func(write, e history.Event) bool {
	return func(write, e history.Event) bool {
		late := e.Out.Status == history.Hit
		return slices.ContainsFunc(faults, func(f Fault) bool {
			explains := late && f.Kind != "clock"
			if history.Leaderless(level) {
				explains = !late || f.Kind == "clock"
			}
			return explains && int64(f.At) <= e.Return && int64(f.Until+r.Slack) >= write.Call
		})
	}
}

// overdue reports commands for which it is uncertain whether they were executed in time: their
// controller was suspended and read them later; or versions do not follow the time, as a clock
// was ahead and its time has spread to all.
func overdue(level string, faults []Fault, deadline time.Duration) func(e history.Event) bool {
	return func(e history.Event) bool {
		end := time.Duration(min(e.Return, e.Call+int64(deadline)))
		return slices.ContainsFunc(faults, func(f Fault) bool {
			switch f.Kind {
			case "pause":
				return f.Node == e.Node && f.At <= end && f.Until >= time.Duration(e.Call)
			case "clock":
				return f.At <= end && history.Leaderless(level)
			}
			return false
		})
	}
}

// stats returns a section of a controller's stats.
func stats(t history.Target, section string) (map[string]string, error) {
	conn, err := t.Connect(time.Second)
	if err != nil {
		return nil, err
	}
	return testbed.StatsOver(conn, section, time.Second)
}

// evictions returns the number of evictions on all controllers that respond.
func (r *run) evictions() (n uint64) {
	for _, t := range r.Targets {
		stats, _ := stats(t, "")
		evicted, _ := strconv.ParseUint(stats["evictions"], 10, 64)
		n += evicted
	}
	return n
}

// remove deletes all keys of the run, through the first controller at which that succeeds.
func (r *run) remove(ctx context.Context) (err error) {
	var keys []string
	for _, j := range r.jobs {
		keys = append(keys, j.h.Keys()...)
	}
	for _, t := range r.Targets {
		err = history.DeleteAll(t, keys)
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}
