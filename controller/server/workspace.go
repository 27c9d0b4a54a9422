package server

import (
	"sync"
	"time"

	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// A session that keeps its workspace while it waits charges it to the budget: to the account for commands while it
// waits for an engine, and to the account for replies while it waits for its client. While either account is full,
// sessions get small workspaces, which suffice for light clients. Other sessions queue for a large workspace.

const (
	// InputSize is the size of a connection's input buffer. It holds any command of usual length whose
	// value is not Large; other values are read into their own memory.
	InputSize = kvadapter.Large + 4<<10
	// workspaceCost is the size of a large workspace, in bytes.
	workspaceCost = InputSize + shard.BatchSize*commandCost
	// smallBatch and smallIn are the number of commands and the input bytes of a small workspace.
	smallBatch = 4
	smallIn    = 2 << 10
)

// workspace holds the buffers that a session needs while it processes input. An idle session has none, as there may be
// ten thousand idle connections.
type workspace struct {
	small bool
	in    []byte
	commands
	reply []byte // becomes out.buf

	// The workspace's own buffers, set aside while it uses borrowed ones.
	short   *commands
	shortIn []byte
	// widened is the small workspace that this one has replaced. A batch may point into its input.
	widened *workspace

	held time.Time // when the gate began to hold the batch; zero if the batch was not held

	old oldReads // only with an old fleet
}

// commands is the memory that grows with the length of a batch.
type commands struct {
	batch []protocol.Request
	shard.Scratch
}

var (
	workspaces = sync.Pool{New: func() any {
		return &workspace{in: make([]byte, InputSize), commands: commands{batch: make([]protocol.Request, shard.BatchSize)}}
	}}
	smallWorkspaces = sync.Pool{New: func() any {
		return &workspace{small: true, in: make([]byte, smallIn), commands: commands{batch: make([]protocol.Request, smallBatch)}}
	}}
)

// smallWorkspace returns a small workspace whose input buffer has at least in bytes.
func smallWorkspace(in int) *workspace {
	w := smallWorkspaces.Get().(*workspace)
	if in > smallIn {
		w.in = make([]byte, in)
	}
	return w
}

// recycle returns a workspace to its pool, except a small one that has grown. Nothing may point into it.
func (w *workspace) recycle() {
	switch {
	case !w.small:
		if w.widened != nil {
			w.widened.recycle()
			w.widened = nil
		}
		w.shrink()
		workspaces.Put(w)
	case max(len(w.in), cap(w.reply), w.ValueCapacity()) <= smallIn:
		smallWorkspaces.Put(w)
	}
}

// memoryIsShort reports whether the budget lacks the memory for another large workspace, or uploads are queued: a
// session whose upload has to wait would keep its large workspace.
func (s *session) memoryIsShort() bool {
	if s.queues == nil {
		return false
	}
	b := s.env.Budget
	return min(b.Commands.Free(), b.Replies.Free()) < int64(workspaceCost) || s.queues.uploads.length.Load() > 0
}

// readsLittle reports whether the next read should take at most smallIn bytes. While the session waits for a large
// workspace, all that it has read stays in memory.
func (s *session) readsLittle() bool { return s.work == nil && s.memoryIsShort() }

// space returns the memory for the next received bytes.
func (s *session) space() []byte { return s.spaceFor(0) }

// spaceFor is like space, for n bytes that were already read into another buffer. hasCapacity must have returned true for
// them.
func (s *session) spaceFor(n int) []byte {
	if s.big != nil {
		return s.big[s.bigFilled:]
	}
	if s.work == nil {
		if s.memoryIsShort() {
			s.work = smallWorkspace(n)
		} else {
			s.work = workspaces.Get().(*workspace)
		}
		s.out.buf, s.work.reply = s.work.reply, nil
	}
	if s.start > 0 && s.n == 0 {
		// Nothing points into the buffer between steps, so it may move.
		s.end = copy(s.work.in, s.work.in[s.start:s.end])
		s.start = 0
	}
	return s.work.in[s.end:]
}

// hasCapacity reports whether spaceFor can provide n bytes. n must be less than InputSize.
func (s *session) hasCapacity(n int) bool {
	return s.work == nil || (s.big == nil && len(s.work.in)-(s.end-s.start) >= n)
}

// needsLargeWorkspace reports whether a small workspace has cut the batch short. more is the result of parse.
func (s *session) needsLargeWorkspace(more bool) bool {
	if more {
		hasInput := s.start < s.end || s.unread
		return s.work.small && s.n == smallBatch && hasInput
	}
	return s.work.small && s.unread
}

// widen replaces a small workspace by a large one, in the middle of parsing a batch.
func (s *session) widen() {
	small := s.work
	s.work = workspaces.Get().(*workspace)
	s.work.widened = small
	swapRequests(s.work.batch, small.batch[:s.n])
	s.start, s.end = 0, copy(s.work.in, small.in[s.start:s.end])
	if s.out.empty() {
		s.out.buf, s.work.reply = s.work.reply, nil
	}
}

// swapRequests exchanges the requests of from with the first ones of to. A copy would share the buffers that a Request
// keeps.
func swapRequests(to, from []protocol.Request) {
	for i := range from {
		to[i], from[i] = from[i], to[i]
	}
}

// release is called when the session waits for input. It recycles the workspace if the workspace is empty. Otherwise it
// charges the workspace to the budget or, if memory is short, replaces it by a small one.
func (s *session) release() {
	switch rest := s.end - s.start; {
	case s.work == nil:
		s.holdForClient(0)
	case s.big != nil || s.n > 0 || s.out.size > 0:
		s.awaitClient(0)
	case rest == 0:
		s.replaceWorkspace(nil)
	case !s.work.small && s.memoryIsShort():
		// Otherwise a pipeline that is never read to its end would keep its large workspace, and bypass the queue.
		s.replaceWorkspace(smallWorkspace(min(rest+smallIn, InputSize)))
	default:
		s.awaitClient(0)
	}
}

// replaceWorkspace recycles the workspace. next, which may be nil, replaces it and receives the unparsed input.
func (s *session) replaceWorkspace(next *workspace) {
	w, rest := s.work, s.work.in[s.start:s.end]
	w.reply, s.out.buf = s.out.buf, nil
	s.exec.Release()
	s.work, s.start, s.end, s.unread = next, 0, 0, false
	if next != nil {
		s.end = copy(next.in, rest)
	}
	w.recycle()
	s.repay(s.borrowed)
	s.holdForClient(0)
}

// awaitEngine charges the workspace of a session that waits for an engine, or for admission, to the budget.
func (s *session) awaitEngine() {
	s.holdForClient(0)
	if t := &s.tickets.workspace; s.queues != nil && !s.work.small && t.cost == 0 {
		s.queues.commands.hold(t, workspaceCost, s.exec.Turn)
	}
}

// awaitClient charges the budget for the memory of a session that waits for its client to send more, or to read unsent
// bytes. The client may take for ever, so no other session queues for this memory.
func (s *session) awaitClient(unsent int) {
	if s.work != nil && !s.work.small {
		unsent += workspaceCost
	}
	s.holdForClient(unsent)
}

// holdForClient sets how many bytes the session charges to the budget for replies while it waits for its client.
func (s *session) holdForClient(bytes int) {
	if bytes != s.forClient && s.queues != nil {
		s.env.Budget.Replies.Add(int64(bytes - s.forClient))
		s.forClient = bytes
	}
}

// leaveCommands returns the workspace's bytes to the account for commands, if the session holds any.
func (s *session) leaveCommands() {
	if t := &s.tickets.workspace; t.cost > 0 {
		s.queues.commands.leave(t, s.hasFailed(), s.exec.Turn)
	}
}

// mustWrite reports whether the gathered responses are to be written before the next command is executed.
func (s *session) mustWrite() bool {
	if s.out.size < lowWater {
		return false
	}
	if next := s.work.batch[s.next].Kind; next == protocol.End || next == protocol.Noop {
		return false // these few bytes would be sent in a packet of their own
	}
	return s.out.size >= highWater || (s.queues != nil && s.env.Budget.Replies.Free() < 0)
}
