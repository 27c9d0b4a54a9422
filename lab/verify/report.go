package verify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// Verdict is the result of a run.
type Verdict string

const (
	Held     Verdict = "held"     // no violation was found
	Violated Verdict = "violated" // a violation was found
	Unknown  Verdict = "unknown"  // there was too little data, or the search took too long
)

// Report has the results of a run.
type Report struct {
	Verdict     Verdict          `json:"verdict"`
	Level       string           `json:"level"` // see [Options.Levels]
	Controllers []history.Target `json:"controllers"`
	Store       string           `json:"store,omitempty"` // of a local cluster
	Seed        uint64           `json:"seed"`
	Began       time.Time        `json:"began"`
	Took        time.Duration    `json:"took_ns"`
	Total       Counts           `json:"total"`
	Workloads   []Workload       `json:"workloads"`
	Faults      []Fault          `json:"faults"`
	// Problems are errors of processes in a local cluster.
	Problems []string `json:"problems,omitempty"`
	Notes    []string `json:"notes,omitempty"`
	// Timeline has the responses by time.
	Timeline []Step `json:"timeline"`
	// Step is the duration of each step of Timeline.
	Step time.Duration `json:"step_ns"`
}

// Counts counts commands. Those without response may have been executed.
type Counts struct {
	Commands int `json:"commands"`
	Answered int `json:"answered"`
}

// Workload has the results of a workload.
type Workload struct {
	Name     string `json:"name"`
	Keyspace string `json:"keyspace,omitempty"` // its prefix
	Level    string `json:"level"`
	Counts
	Checks []Check `json:"checks"`
}

// Title returns the name of the workload, after the prefix of its keyspace.
func (w Workload) Title() string { return strings.TrimSpace(w.Keyspace + " " + w.Name) }

// Check is the result of a checker.
type Check struct {
	Name    string  `json:"name"`
	Verdict Verdict `json:"verdict"`
	Story   string  `json:"story,omitempty"`
	// Offending are the commands that violate the guarantee.
	Offending []Command `json:"offending,omitempty"`
}

// Command is one command that a client sent.
type Command struct {
	Client int    `json:"client"`
	Node   string `json:"node"`
	Text   string `json:"text"`
	// Call and Return are relative to the start of the clients; Return is 0 without response.
	Call   time.Duration `json:"call_ns"`
	Return time.Duration `json:"return_ns"`
}

// Step is a period of the timeline.
type Step struct {
	Answered int           `json:"answered"`
	Unknown  int           `json:"unknown"` // called in that period, without response
	P50      time.Duration `json:"p50_ns"`
	P99      time.Duration `json:"p99_ns"`
}

// steps is the maximal number of steps in a timeline.
const steps = 240

// report assembles the report.
func (r *run) report(faults []Fault, problems []string, evicted bool) *Report {
	rep := &Report{
		Level: r.Levels(), Controllers: r.Targets, Seed: r.Seed, Began: r.began, Took: time.Since(r.began), Faults: faults, Problems: problems,
	}
	if r.Local != nil {
		rep.Store = r.Local.o.Store
	}
	var whole history.History
	for _, j := range r.jobs {
		w := Workload{Name: j.rec.Workload.Name, Keyspace: j.space.Prefix, Level: j.space.Level, Counts: Counts{len(j.h), j.h.Answered()}}
		for _, f := range j.findings {
			w.Checks = append(w.Checks, check(f, j.h))
		}
		if w.Answered < few {
			story := fmt.Sprintf("only %d commands were answered; at least %d are needed", w.Answered, few)
			w.Checks = append(w.Checks, Check{Name: "enough answers", Verdict: Unknown, Story: story})
		}
		rep.Total.Commands += w.Commands
		rep.Total.Answered += w.Answered
		rep.Workloads = append(rep.Workloads, w)
		whole = append(whole, j.h...)
	}
	if evicted {
		rep.Notes = append(rep.Notes, "items were evicted during the run, so a miss is no proof of a violation")
	}
	rep.Timeline, rep.Step = timeline(whole)
	rep.judge(evicted)
	return rep
}

// judge determines the verdict from checks and problems. If evicted is set, a violation counts as Unknown at
// the levels whose checkers do not allow for evictions.
func (rep *Report) judge(evicted bool) {
	rep.Verdict = Held
	for _, w := range rep.Workloads {
		for _, c := range w.Checks {
			if c.Verdict == Violated && evicted && !history.Leaderless(w.Level) {
				c.Verdict = Unknown
			}
			if c.Verdict == Violated || (c.Verdict == Unknown && rep.Verdict == Held) {
				rep.Verdict = c.Verdict
			}
		}
	}
	if len(rep.Problems) > 0 {
		rep.Verdict = Violated
	}
}

// AddProblem adds errors of processes in a local cluster.
func (rep *Report) AddProblem(err error) {
	if err != nil {
		rep.Problems, rep.Verdict = append(rep.Problems, err.Error()), Violated
	}
}

func check(f history.Finding, h history.History) Check {
	c := Check{Name: f.Check, Verdict: Held}
	if f.Err == nil {
		return c
	}
	c.Verdict, c.Story = Violated, f.Err.Error()
	if f.Undecided() {
		c.Verdict = Unknown
	}
	for _, e := range h {
		if !strings.Contains(c.Story, e.String()) {
			continue
		}
		cmd := Command{Client: e.Client, Node: e.Node, Text: fmt.Sprintf("%v -> %v", e.Op, e.Out), Call: time.Duration(e.Call)}
		if e.Return != history.Forever {
			cmd.Return = time.Duration(e.Return)
		}
		c.Offending = append(c.Offending, cmd)
	}
	slices.SortFunc(c.Offending, func(a, b Command) int { return cmp.Compare(a.Call, b.Call) })
	return c
}

// timeline returns responses and latencies by time.
func timeline(h history.History) ([]Step, time.Duration) {
	last := int64(0)
	for _, e := range h {
		last = max(last, e.Call)
		if e.Return != history.Forever {
			last = max(last, e.Return)
		}
	}
	step := max(time.Duration(last)/steps, 100*time.Millisecond).Round(10 * time.Millisecond)
	line := make([]Step, last/int64(step)+1)
	took := make([][]time.Duration, len(line))
	for _, e := range h {
		if e.Out.Status == history.Unknown {
			line[e.Call/int64(step)].Unknown++
			continue
		}
		at := e.Return / int64(step)
		line[at].Answered++
		took[at] = append(took[at], time.Duration(e.Return-e.Call))
	}
	for i, t := range took {
		if len(t) > 0 {
			slices.Sort(t)
			line[i].P50, line[i].P99 = t[len(t)/2], t[len(t)*99/100]
		}
	}
	return line, step
}

// Reasons returns the reasons, one per line, if the verdict is not Held.
func (rep *Report) Reasons() string {
	var lines []string
	for _, w := range rep.Workloads {
		for _, c := range w.Checks {
			if c.Verdict != Held {
				lines = append(lines, fmt.Sprintf("%s: %s: %s", w.Title(), c.Name, strings.TrimSpace(c.Story)))
			}
		}
	}
	return strings.Join(append(lines, rep.Problems...), "\n")
}
