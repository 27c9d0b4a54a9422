package main

// change replaces a text that occurs once in a file of package runtime.
type change struct{ file, old, new string }

func after(file, old, added string) change  { return change{file, old, old + added} }
func before(file, old, added string) change { return change{file, old, added + old} }

// additions are the declarations that the changes use.
const additions = `
var (
	replays      bool
	replayOften  bool // garbage is collected often, which must not change a run
	replayState  uint64
	replayIdleGC bool
)

// replayRand is SplitMix64.
//
//go:nosplit
func replayRand() uint64 {
	replayState += 0x9e3779b97f4a7c15
	z := (replayState ^ replayState>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// replayCoin decides whether the scheduler of the race detector puts a goroutine last.
func replayCoin(gp *g) bool {
	if replays {
		return gp.bubble == nil || replayRand()&1 == 0
	}
	return randn(2) == 0
}

// replayBlockTimers starts the timers of a select that is about to wait.
func replayBlockTimers(cases []scase, order []uint16) {
	for _, i := range order {
		if c := cases[i].c; c.timer != nil {
			blockTimerChan(c)
		}
	}
}

// replayCollect collects garbage while all goroutines of the bubble wait, so that their order does not depend on it.
func replayCollect(root *g) {
	bubble := root.bubble
	goal := 3*gcController.heapMarked + 64<<20
	if replayOften {
		goal = gcController.heapMarked + 16<<20
	}
	if bubble.running > 1 || gcController.heapLive.Load() < goal {
		return
	}
	root.bubble, replayIdleGC = nil, true
	GC()
	for !runqempty(root.m.p.ptr()) || !sched.runq.empty() {
		Gosched()
	}
	root.bubble, replayIdleGC = bubble, false
}

// replayGroups are the groups of goroutines that can be paused. Goroutines and timers inherit the group of their creator.
var replayGroups [256]struct {
	paused bool
	held   gQueue // would run but for the pause
}

//go:linkname replayEnter
var replayEnter = func(group uint8) { getg().group = group }

//go:linkname replayPause
var replayPause = func(group uint8, paused bool) {
	all := &replayGroups[group]
	all.paused = paused
	for !paused && !all.held.empty() {
		goready(all.held.pop(), 0)
	}
}

// replayHold keeps a goroutine waiting until its group resumes. The order in which they run then is random.
func replayHold(gp *g) {
	if held := &replayGroups[gp.group].held; replayRand()&1 == 0 {
		held.push(gp)
	} else {
		held.pushBack(gp)
	}
}

`

var changes = []change{
	before("synctest.go", "//go:linkname synctestRun ", additions),
	after("proc.go", "godebug, parsedGodebug := getGodebugEarly()\n", "replayOften = godebug == `replay=2`\nreplays = replayOften || godebug == `replay=1`\n"),
	after("extern.go", "func Version() string {\n", "if replays { return buildVersion + ` replay` }\n"),

	// One generator decides all that is random in a bubble: package rand, maps, select, and the order of timers.
	before("rand.go", "\tglobalRand.state.Init(*seed)\n", "if replays { clear(seed[:]) }\n"),
	after("rand.go", "func rand() uint64 {\n", "if replays && getg().bubble != nil { return replayRand() }\n"),
	after("select.go", "j := cheaprandn(uint32(norder + 1))\n", "if replays { j = randn(uint32(norder + 1)) }\n"),
	after("time.go", "t.rand = cheaprand()\n", "if replays { t.rand = uint32(replayRand()) }\n"),
	{"proc.go", "next && randn(2) == 0", "next && replayCoin(gp)"},
	{"proc.go", "if randomizeScheduler {\n\t\tfor", "if randomizeScheduler && !replays {\n\t\tfor"},
	{"proc.go", "if randomizeScheduler {\n\t\toff", "if randomizeScheduler && !replays {\n\t\toff"},

	// The order of a map of interfaces, such as the children of a context, does not depend on addresses.
	after("alg.go", "\t\treturn h\n\t}\n\tt := tab.Type\n", "if replays && t.Equal != nil && t.IsDirectIface() { return trimHash(h) }\n"),

	// Nor does the order in which a select starts its timers. Addresses depend on when garbage was collected.
	{"select.go", "if c.timer != nil {\n\t\t\tblockTimerChan(c)", "if c.timer != nil && !replays {\n\t\t\tblockTimerChan(c)"},
	before("select.go", "\t// wait for someone to wake us up\n", "if replays { replayBlockTimers(scases, pollorder) }\n"),

	// The scheduler has one thread, and depends neither on real time nor on what has run before the bubble.
	before("proc.go", "\tif procresize(procs) != nil {\n", "if replays { procs, sched.customGOMAXPROCS = 1, true }\n"),
	{"proc.go", "if pp.schedtick%61 == 0 &&", "if !replays && pp.schedtick%61 == 0 &&"},
	after("proc.go", "func retake(now int64) uint32 {\n", "if replays { return 0 }\n"),
	after("sema.go", "func internal_sync_nanotime() int64 {\n", "if b := getg().bubble; replays && b != nil { return b.now }\n"),

	// A bubble does not notice garbage collections, unless it asks for one.
	after("mgcpacer.go", "func readGOGC() int32 {\n", "if replays { return -1 }\n"),
	after("synctest.go", "waitReasonSynctestRun, traceBlockSynctest, 0)\n", "if replays { replayCollect(gp) }\n"),
	{"mgc.go", "if poolcleanup != nil {", "if poolcleanup != nil && !replayIdleGC {"},
	after("mgcscavenge.go", "func (s *scavengerState) wake() {\n", "if replays { return }\n"),

	// No goroutine of a paused group wakes or starts, as in a process after SIGSTOP.
	after("runtime2.go", "\tvalgrindStackID uintptr\n", "group uint8\n"),
	before("time.go", "\tisFake bool ", "group uint8\n"),
	after("proc.go", "newg.gopc = callerpc\n", "newg.group = callergp.group\n"),
	after("time.go", "\tt.trace(\"new\")\n", "t.group = getg().group\n"),
	{"time.go", "\n\tf(arg, seq, delay)\n", "\ngetg().group = t.group\nf(arg, seq, delay)\ngetg().group = 0\n"},
	after("proc.go", "func ready(gp *g, traceskip int, next bool) {\n",
		"if replayGroups[gp.group].paused && gp.bubble != nil && gp.waitreason.isIdleInSynctest() { replayHold(gp); return }\n"),
	before("proc.go", "\t\tnewg := newproc1(fn, gp, pc, false, waitReasonZero)\n",
		"if replayGroups[gp.group].paused { replayHold(newproc1(fn, gp, pc, true, waitReasonSleep)); return }\n"),

	// A run is short, and would spend a fifth of its time on page faults, and on waking the monitor of the scheduler.
	before("mem_linux.go", "\t// Disable huge pages if the GODEBUG for it is set.\n", "if replays { sysHugePageOS(v, n) }\n"),
	before("proc.go", "\t\tusleep(delay)\n", "if replays { delay = 100_000 }\n"),
}
