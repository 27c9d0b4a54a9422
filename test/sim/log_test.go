package sim

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// journal has what a test did to its cluster, and counts the messages of the controllers. With
// ATTUNE_SIM_LOG set, it prints both.
type journal struct {
	t     *testing.T
	began time.Time
	out   io.Writer

	lastCopy atomic.Pointer[string] // the newest line with lastCopyReport
	damaged  atomic.Bool            // the test has damaged files

	mu         sync.Mutex
	notes      []string
	messages   map[string]int
	authors    map[string]*machine  // of the newest message with a text
	times      map[string]time.Time // of that message
	alone      []survivor
	expulsions []expulsion
	meetings   []meeting
	alarms     []alarm
	warnings   []string                  // the first warning or error with each text
	removals   map[groupMember]time.Time // the last one of each
	unpassed   map[groupMember]time.Time // the last failed handover of each
	delays     map[string]time.Duration  // by message
}

// survivor has the fields of the message of a replica that continues alone.
type survivor struct {
	Node    string
	Shard   int
	ID      uint64
	Without []uint64
}

func newJournal(t *testing.T) *journal {
	j := &journal{
		t: t, began: time.Now(), out: io.Discard, removals: make(map[groupMember]time.Time), delays: make(map[string]time.Duration),
		unpassed: make(map[groupMember]time.Time),
		messages: make(map[string]int), authors: make(map[string]*machine), times: make(map[string]time.Time),
	}
	if os.Getenv("ATTUNE_SIM_LOG") != "" {
		j.out = os.Stdout
	}
	return j
}

func (j *journal) stamp(at time.Time) string { return fmt.Sprintf("%8.3f", at.Sub(j.began).Seconds()) }

func (j *journal) note(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	line := j.stamp(time.Now()) + " " + fmt.Sprintf(format, args...)
	j.notes = append(j.notes, line)
	fmt.Fprintln(j.out, line, "====")
}

func (j *journal) story() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Join(j.notes, "\n")
}

// count returns how many messages of controllers have contained a text.
func (j *journal) count(text string) (n int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for message, times := range j.messages {
		if strings.Contains(message, text) {
			n += times
		}
	}
	return n
}

// author returns the controller that has last logged a message, or nil.
func (j *journal) author(message string) *machine {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.authors[message]
}

// awaitMessage returns a controller within a millisecond after it has logged a message.
func (w *world) awaitMessage(message string) *machine {
	w.t.Helper()
	for end := time.Now().Add(patience); w.journal.author(message) == nil; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			w.t.Fatalf("no controller has logged %q", message)
		}
	}
	return w.journal.author(message)
}

// last returns when a message was last logged, or the zero time.
func (j *journal) last(message string) time.Time {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.times[message]
}

// delayAt delays each goroutine that logs a message. That prolongs a step which takes no simulated time by itself.
func (j *journal) delayAt(message string, delay time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.delays[message] = delay
}

func (j *journal) delayOf(message string) time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.delays[message]
}

// logger returns the log of a controller, which ends when that is killed.
func (j *journal) logger(m *machine, killed *atomic.Bool) *zap.Logger {
	format := zap.NewDevelopmentEncoderConfig()
	format.EncodeTime = func(at time.Time, e zapcore.PrimitiveArrayEncoder) { e.AppendString(j.stamp(at)) }
	enabled := zap.LevelEnablerFunc(func(l zapcore.Level) bool { return l >= zap.InfoLevel && !killed.Load() })
	core := zapcore.NewCore(zapcore.NewConsoleEncoder(format), zapcore.AddSync(j), enabled)
	return zap.New(core, zap.Hooks(func(e zapcore.Entry) error {
		j.observe(m, e)
		time.Sleep(j.delayOf(e.Message))
		return nil
	}))
}

func (j *journal) observe(m *machine, e zapcore.Entry) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if e.Level >= zap.WarnLevel && !slices.ContainsFunc(j.warnings, func(w string) bool { return strings.HasSuffix(w, e.Message) }) {
		j.warnings = append(j.warnings, fmt.Sprintf("%s %v: %s", j.stamp(e.Time), m, e.Message))
	}
	j.messages[e.Message]++
	j.authors[e.Message] = m
	j.times[e.Message] = e.Time
}

func (j *journal) firstWarnings() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.warnings)
}

// Write takes a line of a log.
func (j *journal) Write(line []byte) (int, error) {
	// Few tests damage a file, and any other that passed this way would never have restarted from disk. Only a
	// replica that is killed while it joins has nothing to restart from.
	setAside := bytes.Contains(line, []byte("its files were set aside")) && !bytes.Contains(line, []byte("was not on disk yet"))
	if setAside && !j.damaged.Load() {
		j.t.Errorf("a controller does not use its data-dir: %s", line)
	}
	if name := repeatedField(line); name != "" {
		j.t.Errorf("a line of the log repeats the field %s: %s", name, line)
	}
	if bytes.Contains(line, []byte("breaks an invariant")) {
		j.t.Errorf("%s", line)
	}
	if _, fields, found := bytes.Cut(line, []byte("continuing with this one")); found {
		j.noteSurvivor(fields)
	}
	if bytes.Contains(line, []byte("\texpelled ")) {
		j.noteExpulsion(line[bytes.IndexByte(line, '{'):])
	}
	if bytes.Contains(line, []byte(`"data_loss":`)) {
		j.noteAlarm(line)
	}
	if bytes.Contains(line, []byte(`"change": "ConfChangeRemoveNode"`)) {
		j.noteRemoval(line[bytes.IndexByte(line, '{'):])
	}
	j.noteFailedHandover(line)
	if _, fields, found := bytes.Cut(line, []byte("\ta controller is ready\t")); found {
		j.noteMeeting(fields)
	}
	if bytes.Contains(line, []byte(lastCopyReport)) {
		j.lastCopy.Store(new(string(line)))
	}
	return j.out.Write(line)
}

// meeting has the fields of the message in which a controller reports a peer as ready.
type meeting struct {
	Node, Name string
	at         time.Time
}

func (j *journal) noteMeeting(fields []byte) {
	m := meeting{at: time.Now()}
	if err := json.Unmarshal(fields, &m); err != nil {
		j.t.Errorf("%s: %v", fields, err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.meetings = append(j.meetings, m)
}

// firstMeeting returns when a controller has first reported a peer as ready after some time.
func (j *journal) firstMeeting(controller, peer string, after time.Time) (at time.Time, found bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, m := range j.meetings {
		if m.Node == controller && m.Name == peer && m.at.After(after) {
			return m.at, true
		}
	}
	return at, false
}

// groupMember has the fields of the message of a change of a Raft group.
type groupMember struct {
	Shard  int
	Member string
}

func (j *journal) noteRemoval(fields []byte) {
	var m groupMember
	if err := json.Unmarshal(fields, &m); err != nil {
		j.t.Errorf("%v: %s", err, fields)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.removals[m] = time.Now()
}

// lastRemoval returns when the Raft group of a shard has last removed a controller, or the zero time.
func (j *journal) lastRemoval(shard int, m *machine) time.Time {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.removals[groupMember{shard, m.name}]
}

// noteFailedHandover takes a line of a log, and ignores it unless a replica stops there before a peer has its values.
func (j *journal) noteFailedHandover(line []byte) {
	failed := bytes.Contains(line, []byte("\tthe handover has failed\t")) ||
		bytes.Contains(line, []byte("\tstopping before a peer has confirmed that it has all values"))
	if !failed {
		return
	}
	var of struct {
		Shard int
		Node  string
	}
	if err := json.Unmarshal(line[bytes.IndexByte(line, '{'):], &of); err != nil {
		j.t.Errorf("%v: %s", err, line)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.unpassed[groupMember{of.Shard, of.Node}] = time.Now()
}

// handoverFailedSince reports whether a replica has logged, at a time or later, that no peer has confirmed its values.
func (j *journal) handoverFailedSince(since time.Time, h *holder) bool {
	number := j.numberOf(h)
	j.mu.Lock()
	defer j.mu.Unlock()
	return !j.unpassed[groupMember{number, h.machine.name}].Before(since)
}

func (j *journal) noteAlarm(line []byte) {
	a := alarm{at: time.Now(), line: string(bytes.TrimSpace(line))}
	if err := json.Unmarshal(line[bytes.IndexByte(line, '{'):], &a); err != nil {
		j.t.Errorf("%v: %s", err, line)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.alarms = append(j.alarms, a)
}

// takeAlarms returns those since the last call.
func (j *journal) takeAlarms() []alarm {
	j.mu.Lock()
	defer j.mu.Unlock()
	taken := j.alarms
	j.alarms = nil
	return taken
}

// expulsion has the fields of the message of an expulsion. An empty Name means those that Node has not seen since its start.
type expulsion struct {
	Node, Name string
	at         time.Time
}

func (j *journal) noteExpulsion(fields []byte) {
	e := expulsion{at: time.Now()}
	if err := json.Unmarshal(fields, &e); err != nil {
		j.t.Errorf("%v: %s", err, fields)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.expulsions = append(j.expulsions, e)
}

// takeExpulsions returns those since the last call.
func (j *journal) takeExpulsions() []expulsion {
	j.mu.Lock()
	defer j.mu.Unlock()
	taken := j.expulsions
	j.expulsions = nil
	return taken
}

// noteSurvivor fails the test if two replicas have each continued without the other: their shard has two groups then,
// even if no client has noticed.
func (j *journal) noteSurvivor(fields []byte) {
	var s survivor
	if err := json.Unmarshal(fields, &s); err != nil {
		j.t.Errorf("%v: %s", err, fields)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, other := range j.alone {
		if other.Shard == s.Shard && slices.Contains(other.Without, s.ID) && slices.Contains(s.Without, other.ID) {
			j.t.Errorf("shard %d has two groups: %s and %s have each continued without the other", s.Shard, other.Node, s.Node)
		}
	}
	j.alone = append(j.alone, s)
}

// numberOf returns the number by which the logs now name the shard of a replica; 0 for the only one.
func (j *journal) numberOf(h *holder) int {
	if h.number == 0 && j.count(adoptedMessage) == 0 {
		return 0
	}
	return h.mapNumber()
}
