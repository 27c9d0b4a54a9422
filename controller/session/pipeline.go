package session

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/admission"
	"github.com/attunekv/attune/protocol"
)

// pipeline has the commands of a connection, from the received bytes to the gathered responses, and manages their
// memory. It neither parses nor executes them.
type pipeline struct {
	memory *admission.Ticket // the session's
	work   *workspace        // nil while idle
	input
	batchState
	late lateness
	out  output

	numbering *numbering // nil unless the client is a proxy
}

// input tracks the bytes that a session has received and not parsed yet.
type input struct {
	start, end int   // the unparsed part of work.in
	skip       int64 // bytes to drop before the next command
	unread     bool  // the last read has filled its buffer, so the socket may have more
	total      int64 // how many bytes were received
	gathering  bool  // the batch is not complete yet: see WantMore

	// big receives a data block directly, if the block is Large or does not fit into work.in. Meanwhile the command's
	// line stays in the input buffer, because work.batch[0] points into it.
	big       []byte
	bigFilled int
	uploaded  bool // big was used since the last call of ExpectsUpload
}

// batchState is the progress of a session in its batch: the commands in work.batch that are parsed and not answered.
// Their slices point into the input buffer, so the input must not be moved before the batch is finished.
type batchState struct {
	n, next    int  // how many commands are parsed, and how many are answered
	maxBatch   int  // how many commands are parsed together; 1 until a required login, which changes the parser
	unanswered int  // how many results of writes, and of the reads between them, have no response yet
	writesEnd  int  // the index after the last write of the batch; 0 if it has none
	flushed    int  // how many parts of the current flush are executed
	reply      mark // where the response to the current text read begins
	failed     bool // the current text read was answered with an error
}

// Idle reports whether no command is partly received, and no response is unsent.
func (p *pipeline) Idle() bool { return p.drained() && p.out.empty() }

// drained reports whether all input is executed.
func (p *pipeline) drained() bool {
	return p.start == p.end && p.big == nil && p.n == 0 && p.skip == 0
}

// currentOp returns the op that is being executed or is next. It returns nil if the next command is not an op.
func (p *pipeline) currentOp() *attune.Op {
	if p.next < p.n && p.work.batch[p.next].Kind == protocol.Op {
		return &p.work.batch[p.next].Op
	}
	return nil
}

// severalOpsLeft reports whether the rest of the batch may have more than one op. A get of one key is two requests.
func (p *pipeline) severalOpsLeft() bool {
	left := p.n - p.next
	return left > 2 || (left == 2 && p.work.batch[p.next+1].Kind == protocol.Op)
}

// filled is called when n bytes were read into Space.
func (p *pipeline) filled(n int) {
	p.total += int64(n)
	if p.big != nil {
		p.bigFilled += n
		return
	}
	p.end += n
	p.unread = p.end == len(p.work.in)
}

// Space returns the memory for the next received bytes. n is how many of them were already read into another buffer, as
// [Input.Room] has allowed.
func (p *pipeline) Space(n int) []byte {
	if p.big != nil {
		return p.big[p.bigFilled:]
	}
	if p.work == nil {
		if p.memory.MemoryIsShort(workspaceCost) {
			p.work = smallWorkspace(n)
		} else {
			p.work = workspaces.Get().(*workspace)
		}
		p.out.buf, p.work.reply = p.work.reply, nil
	}
	if p.start > 0 && p.n == 0 {
		// Nothing points into the buffer between steps, so it may move.
		p.end = copy(p.work.in, p.work.in[p.start:p.end])
		p.start = 0
	}
	return p.work.in[p.end:]
}

// needsLargeWorkspace reports whether a small workspace has cut the batch short. more is the result of parse.
func (p *pipeline) needsLargeWorkspace(more bool) bool {
	if more {
		hasInput := p.start < p.end || p.unread
		return p.work.small && p.n == smallBatch && hasInput
	}
	return p.work.small && p.unread
}

// widen replaces a small workspace by a large one, in the middle of parsing a batch.
func (p *pipeline) widen() {
	small := p.work
	p.work = workspaces.Get().(*workspace)
	p.work.widened = small
	swapRequests(p.work.batch, small.batch[:p.n])
	p.start, p.end = 0, copy(p.work.in, small.in[p.start:p.end])
	if p.out.empty() {
		p.out.buf, p.work.reply = p.work.reply, nil
	}
}

// resumeWide continues to parse the batch in a large workspace. It reports whether more input should be read first.
func (p *pipeline) resumeWide() (unread bool) {
	p.widen()
	unread = p.unread
	p.gathering, p.unread = true, false
	return unread
}

// swapRequests exchanges the requests of from with the first ones of to. A copy would share the buffers that a Request
// keeps.
func swapRequests(to, from []protocol.Request) {
	for i := range from {
		to[i], from[i] = from[i], to[i]
	}
}

// compact is called when the session waits for input. It recycles the workspace if the workspace is empty. Otherwise it
// charges the workspace to the budget or, if memory is short, replaces it by a small one.
func (p *pipeline) compact() {
	switch rest := p.end - p.start; {
	case p.work == nil:
		p.memory.HoldForClient(0)
	case p.big != nil || p.n > 0 || p.out.size > 0:
		p.holdForClient(0)
	case rest == 0:
		p.replaceWorkspace(nil)
	case !p.work.small && p.memory.MemoryIsShort(workspaceCost):
		// Otherwise a pipeline that is never read to its end would keep its large workspace, and bypass the queue.
		p.replaceWorkspace(smallWorkspace(min(rest+smallIn, InputSize)))
	default:
		p.holdForClient(0)
	}
}

// replaceWorkspace recycles the workspace. next, which may be nil, replaces it and receives the unparsed input.
func (p *pipeline) replaceWorkspace(next *workspace) {
	w, rest := p.work, p.work.in[p.start:p.end]
	w.reply, p.out.buf = p.out.buf, nil
	p.work, p.start, p.end, p.unread = next, 0, 0, false
	if next != nil {
		p.end = copy(next.in, rest)
	}
	w.recycle()
	p.memory.RepayAll()
}

// awaitEngine charges the workspace of a session that waits for an engine, or for admission, to the budget.
func (p *pipeline) awaitEngine(now time.Time) {
	p.memory.HoldForClient(0)
	if !p.work.small {
		p.memory.HoldWorkspace(workspaceCost, now)
	}
}

// holdForClient charges the budget for the memory of a session that waits for its client to send more, or to read unsent
// bytes. The client may take for ever, so no other session queues for this memory.
func (p *pipeline) holdForClient(unsent int) {
	if p.work != nil && !p.work.small {
		unsent += workspaceCost
	}
	p.memory.HoldForClient(unsent)
}

// mustWrite reports whether the gathered responses are to be written before the next command is executed.
func (p *pipeline) mustWrite() bool {
	if p.out.size < lowWater {
		return false
	}
	if next := p.work.batch[p.next].Kind; next == protocol.End || next == protocol.Noop {
		return false // these few bytes would be sent in a packet of their own
	}
	return p.out.size >= HighWater || p.memory.Borrowable() < 0
}

// TakeOutput returns the gathered responses, which are valid until ReleaseOutput, and their size in bytes. isCopy is set if the
// latest large value is not in the embedded backend, so that the segments may be all that keeps it in memory.
func (p *pipeline) TakeOutput() (segments [][]byte, size int, isCopy bool) {
	size = p.out.size
	if size == 0 {
		return nil, 0, false
	}
	return p.out.take(), size, p.out.copied
}

// ReleaseOutput is called when the segments of TakeOutput were written or copied.
func (p *pipeline) ReleaseOutput() { p.out.release() }

// Input is the input of a session, for a driver that reads ahead into buffers of its own, or tells the session of pauses.
type Input struct{ p *pipeline }

// Input returns the input of the session.
func (p *pipeline) Input() Input { return Input{p} }

// Room returns how many of n bytes should be read into another buffer, before they are copied to Space. It is 0 unless Space can
// provide all of them. n must be less than InputSize.
func (in Input) Room(n int) int {
	switch p := in.p; {
	case p.work == nil && p.memory.MemoryIsShort(workspaceCost):
		return min(n, smallIn) // while the session waits for a large workspace, all that it has read stays in memory
	case p.work == nil, p.big == nil && len(p.work.in)-(p.end-p.start) >= n:
		return n
	}
	return 0
}

// ExpectsUpload guesses whether a long input begins with a large value: it does if the last long input had one. The
// rest is then better left in the socket, as it would have to be copied out of the input buffer.
func (in Input) ExpectsUpload() bool {
	uploaded := in.p.uploaded
	in.p.uploaded = false
	return uploaded
}

// parsed returns how many bytes of the input are parsed.
func (p *pipeline) parsed() int64 { return p.total - int64(p.end-p.start) }
