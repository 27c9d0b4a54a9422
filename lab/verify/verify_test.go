package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/history/broken"
	"github.com/attunekv/attune/lab/testbed"
)

// short returns the options of a short run on a store with a wire protocol.
func short(t *testing.T, d broken.Defect) Options {
	t.Helper()
	s, err := broken.Serve(d, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	o := Defaults()
	o.Targets, o.Level, o.Time, o.Conns, o.Pause, o.Settle = s.Targets, d.Level, 700*time.Millisecond, 8, time.Millisecond, 2*time.Second
	return o
}

// Every report format has the violation, with its commands.
func TestViolationIsReported(t *testing.T) {
	o := short(t, broken.Defect{Level: "linearizable", Log: broken.Forgetful})
	o.Workloads = []string{"register", "mixed"}
	stages := make(map[string]bool)
	o.Progress = func(p Progress) { stages[p.Stage] = true }
	rep, err := Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if rep.Verdict != Violated || len(rep.Workloads) != 2 || len(rep.Controllers) != 3 {
		t.Fatalf("%s", rep.Summary())
	}
	for _, stage := range []string{"working", "settling", "judging"} {
		if !stages[stage] {
			t.Errorf("no progress was reported for %s", stage)
		}
	}
	i := slices.IndexFunc(rep.Workloads[0].Checks, func(c Check) bool { return c.Name == "fresh reads" })
	stale := rep.Workloads[0].Checks[i]
	if stale.Verdict != Violated || len(stale.Offending) != 2 || !strings.Contains(stale.Offending[1].Text, "get attune-verify-") {
		t.Errorf("%+v", stale)
	}
	sum := 0
	for _, s := range rep.Timeline {
		sum += s.Answered
	}
	if sum != rep.Total.Answered || sum == 0 {
		t.Errorf("%d answers by time, and %d in all", sum, rep.Total.Answered)
	}

	var text, raw, html bytes.Buffer
	if err := errors.Join(rep.Text(&text), rep.JSON(&raw), rep.HTML(&html)); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(text.String(), "fresh reads VIOLATED") || !strings.HasPrefix(lastLine(text.String()), "linearizable: VIOLATED; ") {
		t.Error(text.String())
	}
	var back Report
	if err := json.Unmarshal(raw.Bytes(), &back); err != nil || back.Verdict != Violated || len(back.Workloads[0].Checks[i].Offending) != 2 {
		t.Errorf("%v: %s", err, raw.String())
	}
	rects := wellFormed(t, html.String())
	if rects < 2 || !strings.Contains(html.String(), "a read returns an older version than one known") || !strings.Contains(html.String(), "prefers-color-scheme: dark") {
		t.Errorf("%d bars in\n%s", rects, html.String())
	}
	if strings.Contains(html.String(), "src=") || strings.Contains(html.String(), "href=") {
		t.Error("the page is not self-contained")
	}
}

func lastLine(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return lines[len(lines)-1]
}

// wellFormed checks that every element of a page is closed, and counts the rectangles.
func wellFormed(t *testing.T, page string) (rects int) {
	t.Helper()
	d := xml.NewDecoder(strings.NewReader(strings.Replace(page, "<!DOCTYPE html>", "", 1)))
	d.AutoClose, d.Entity = xml.HTMLAutoClose, xml.HTMLEntity
	d.Strict = false
	var open []string
	for {
		token, err := d.Token()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		switch e := token.(type) {
		case xml.StartElement:
			open = append(open, e.Name.Local)
			if e.Name.Local == "rect" {
				rects++
			}
		case xml.EndElement:
			if len(open) == 0 || open[len(open)-1] != e.Name.Local {
				t.Fatalf("%s ends in %v", e.Name.Local, open)
			}
			open = open[:len(open)-1]
		}
	}
	if len(open) > 0 {
		t.Errorf("%v does not end", open)
	}
	return rects
}

func TestVerdict(t *testing.T) {
	undecided := fmt.Errorf("x: %w", history.ErrUndecided)
	wrong := errors.New("wrong")
	for _, c := range []struct {
		name     string
		findings []error
		evicted  bool
		problem  error
		want     Verdict
	}{
		{"nothing found", []error{nil, nil}, false, nil, Held},
		{"one is wrong", []error{nil, wrong}, false, nil, Violated},
		{"one is undecided", []error{undecided, nil}, false, nil, Unknown},
		{"one is wrong, and others undecided", []error{undecided, wrong, undecided}, false, nil, Violated},
		{"what is wrong may be an eviction", []error{wrong, nil}, true, nil, Unknown},
		{"evictions alone are not wrong", []error{nil}, true, nil, Held},
		{"a process ended by itself", []error{nil}, false, wrong, Violated},
	} {
		rep := &Report{Workloads: []Workload{{}}}
		for _, err := range c.findings {
			rep.Workloads[0].Checks = append(rep.Workloads[0].Checks, check(history.Finding{Err: err}, nil))
		}
		rep.judge(c.evicted)
		rep.AddProblem(c.problem)
		if rep.Verdict != c.want {
			t.Errorf("%s: %s", c.name, rep.Verdict)
		}
		if (c.want == Held) != (rep.Reasons() == "") {
			t.Errorf("%s: because %q", c.name, rep.Reasons())
		}
	}
}

// Pages of an empty run, and of one with every kind of result.
func TestPages(t *testing.T) {
	wellFormed(t, pageOf(t, &Report{}))
	rep := &Report{
		Verdict: Unknown, Step: 100 * time.Millisecond,
		Timeline:  []Step{{Answered: 3, P50: time.Microsecond, P99: time.Second}, {Unknown: 2}, {Answered: 1}},
		Faults:    []Fault{{At: 0, Until: time.Hour, What: "kill <n1>"}},
		Problems:  []string{"n1 </pre> ended"},
		Workloads: []Workload{{Checks: []Check{{Verdict: Unknown, Story: "<b>", Offending: []Command{{Client: 1}, {Client: 2, Call: 5, Return: 9}, {Client: 1, Call: 7}}}}}},
	}
	page := pageOf(t, rep)
	if n := wellFormed(t, page); n != 1+1+3 {
		t.Errorf("%d rectangles", n)
	}
	if strings.Contains(page, "<b>") || strings.Contains(page, "<n1>") || strings.Contains(page, "NaN") || strings.Contains(page, "Inf") {
		t.Error(page)
	}
}

func pageOf(t *testing.T, rep *Report) string {
	t.Helper()
	var b bytes.Buffer
	if err := rep.HTML(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// A run with hardly any responses has no result.
func TestTooFewAnswers(t *testing.T) {
	o := short(t, broken.Defect{Level: "eventual"})
	o.Workloads, o.Time, o.Settle = []string{"register"}, 50*time.Millisecond, 200*time.Millisecond
	addr, err := testbed.FreeAddr("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	o.Targets = []history.Target{{Name: "gone", Addr: addr}}
	rep, err := Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if rep.Verdict != Unknown || !strings.Contains(rep.Reasons(), "0 commands were answered") {
		t.Errorf("%s: %s", rep.Summary(), rep.Reasons())
	}
}

func TestRunRefuses(t *testing.T) {
	if _, err := Run(t.Context(), Options{}); err == nil {
		t.Error("a run without controllers was accepted")
	}
	o := short(t, broken.Defect{Level: "eventual"})
	o.Workloads = []string{"typo"}
	if _, err := Run(t.Context(), o); err == nil || !strings.Contains(err.Error(), "typo") || !strings.Contains(err.Error(), "register") {
		t.Error(err)
	}
	for _, o := range []LocalOptions{
		{Nodes: 3, Faults: []string{"typo"}}, {Nodes: 2, Faults: []string{"all"}}, {Nodes: 3, Store: "embedded", Faults: []string{"backend"}},
	} {
		if _, err := Start(t.Context(), o); err == nil {
			t.Errorf("started: %+v", o)
		}
	}
}

// The keys of a run are removed at its end.
func TestKeysAreRemoved(t *testing.T) {
	o := short(t, broken.Defect{Level: "causal"})
	o.Time = 200 * time.Millisecond
	r := newRun(&o)
	for _, j := range r.jobs {
		j.rec.Begin()
	}
	if err := r.prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.work(t.Context())
	r.survey(t.Context())
	if err := r.remove(t.Context()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(100 * time.Millisecond) // until the deletes have reached the queried replica
	for _, j := range r.jobs {
		if len(j.h) == 0 {
			t.Errorf("%s did nothing", j.rec.Workload.Name)
		}
		read, err := history.ReadAll(o.Targets[0], j.h.Keys())
		if err != nil {
			t.Fatal(err)
		}
		for key, out := range read {
			if !strings.HasPrefix(key, r.prefix) {
				t.Errorf("%s lacks the prefix of the run", key)
			}
			if out.Status != history.Miss {
				t.Errorf("%s is left: %v", key, out)
			}
		}
	}
}

func TestExpiryIsExcused(t *testing.T) {
	for _, test := range []struct {
		level, kind string
		from, to    time.Duration
		late, early bool
	}{
		{"linearizable", "pause", 4, 6, true, false}, {"linearizable", "pause", 1, 4, false, false}, {"linearizable", "pause", 9, 11, true, false},
		{"linearizable", "pause", 12, 13, false, false}, {"linearizable", "clock", 4, 6, false, false}, {"sequential", "clock", 4, 6, false, false},
		{"causal", "clock", 4, 6, true, true}, {"eventual", "kill", 4, 6, false, true}, {"eventual", "clock", 12, 13, false, false},
	} {
		r := &run{Options: &Options{Slack: time.Second}}
		excused := r.excused(test.level, []Fault{{Kind: test.kind, At: 5 * time.Second, Until: 9 * time.Second}})
		write := history.Event{Call: int64(test.from * time.Second)}
		for status, want := range map[history.Status]bool{history.Hit: test.late, history.Miss: test.early} {
			if excused(write, history.Event{Out: history.Outcome{Status: status}, Return: int64(test.to * time.Second)}) != want {
				t.Errorf("%+v: %v", test, status)
			}
		}
	}
}

// A seed determines the plan, in which every kind has its turn.
func TestPlan(t *testing.T) {
	take := func(seed uint64, n int) (taken []planned) {
		for p := range plan(seed, 6, 3, time.Second) {
			taken = append(taken, p)
			if len(taken) == n {
				break
			}
		}
		return taken
	}
	if !slices.Equal(take(7, 100), take(7, 100)) || slices.Equal(take(7, 10), take(8, 10)) {
		t.Error("the seed does not determine the plan")
	}
	for turn := range slices.Chunk(take(1, 60), 6) {
		seen := make(map[int]bool)
		for _, p := range turn {
			seen[p.kind] = true
			if p.node < 0 || p.node > 2 || p.rest < time.Second/4 || p.rest > time.Second || p.lasts < time.Second/3 || p.lasts > time.Second {
				t.Errorf("%+v", p)
			}
		}
		if len(seen) != 6 {
			t.Errorf("%d of 6 kinds in a turn", len(seen))
		}
	}
	for range plan(1, 0, 3, time.Second) {
		t.Error("nothing can be broken")
	}
}

func TestDiscover(t *testing.T) {
	s, err := broken.Serve(broken.Defect{Level: "sequential"}, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var addrs []string
	for _, target := range s.Targets {
		addrs = append(addrs, target.Addr)
	}
	targets, level, _, err := Discover(append(addrs, addrs[0]), nil)
	if err != nil || level != "sequential" || !slices.Equal(targets, s.Targets) {
		t.Errorf("%v, %s, %v", targets, level, err)
	}
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	go func() {
		if c, err := other.Accept(); err == nil {
			_, _ = io.WriteString(c, "END\r\n") // as memcached responds to unknown sections
			c.Close()
		}
	}()
	if _, _, _, err := Discover([]string{other.Addr().String()}, nil); err == nil || !strings.Contains(err.Error(), "not a controller") {
		t.Error(err)
	}
}

// fakeMembers answers `stats attune` at each address with its text.
type fakeMembers map[string]string

func (f fakeMembers) Dial(_ context.Context, addr string) (net.Conn, error) {
	text, ok := f[addr]
	if !ok {
		return nil, fmt.Errorf("no password is sent to %s", addr)
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		if _, err := server.Read(make([]byte, 100)); err == nil {
			_, _ = io.WriteString(server, text+"END\r\n")
		}
	}()
	return client, nil
}

// TestDiscoverByTLS: members are reached in the way of the given server, whichever of their
// addresses comes first.
func TestDiscoverByTLS(t *testing.T) {
	const members = "STAT level causal\r\nSTAT member_n1 ready self tls:a:2 - 0\r\nSTAT listen_also_n1 a:1\r\n" +
		"STAT member_n2 ready equal b:1 - 0\r\nSTAT listen_also_n2 tls:b:2\r\nSTAT member_n3 ready equal tls:c:2 - 0\r\n"
	for _, c := range []struct{ asked, want string }{{"tls:a:2", "tls:a:2 tls:b:2 tls:c:2"}, {"a:1", "a:1 b:1 tls:c:2"}} {
		dialer := make(fakeMembers)
		for addr := range strings.FieldsSeq(c.want) {
			dialer[addr] = "STAT name " + addr + "\r\n" + members
		}
		targets, _, _, err := Discover([]string{c.asked}, dialer)
		var got []string
		for _, target := range targets {
			got = append(got, target.Addr)
		}
		slices.Sort(got)
		if strings.Join(got, " ") != c.want || err != nil {
			t.Errorf("%s: %v, %v, want %s", c.asked, got, err, c.want)
		}
	}
}

// A sequential store violates only the keyspace that claims more.
func TestEachKeyspaceIsJudgedByItsLevel(t *testing.T) {
	o := short(t, broken.Defect{Level: "sequential", Log: broken.Lagging})
	o.Workloads = []string{"register", "levels"}
	o.Keyspaces = []Keyspace{{Prefix: "lock:", Level: "linearizable"}, {Prefix: "cart:", Level: "sequential", Sharded: true}}
	ctx, enough := context.WithCancel(t.Context())
	defer enough()
	o.Time, o.Progress = time.Minute, func(p Progress) {
		if p.Answered > 10_000 {
			enough()
		}
	}
	rep, err := Run(ctx, o)
	if err != nil || len(rep.Workloads) != 6 {
		t.Fatal(rep, err)
	}
	for _, w := range rep.Workloads {
		if w.violated() != (w.Keyspace == "lock:") {
			t.Errorf("%s: %+v", w.Title(), w.Checks)
		}
	}
	if why := rep.Reasons(); !strings.Contains(why, "lock: levels: reads as asked") || !strings.Contains(why, "get lock:"+KeyPrefix) {
		t.Error(why)
	}
}
