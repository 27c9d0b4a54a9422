package session

import (
	"sync"
	"time"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// While memory is short, sessions get small workspaces, which suffice for light clients. Other sessions queue for a
// large workspace.

const (
	// InputSize is the size of a connection's input buffer. It holds any command of usual length whose
	// value is not Large; other values are read into their own memory.
	InputSize = kvadapter.Large + 4<<10
	// longInput is the size of a borrowed input buffer.
	longInput = 1 << 20
	// commandCost is the memory that a command of a batch takes.
	commandCost = int(unsafe.Sizeof(protocol.Request{}) + unsafe.Sizeof(attune.Op{}) + unsafe.Sizeof(attune.Result{}))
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
		return &workspace{in: make([]byte, InputSize), batch: make([]protocol.Request, shard.BatchSize)}
	}}
	smallWorkspaces = sync.Pool{New: func() any {
		return &workspace{small: true, in: make([]byte, smallIn), batch: make([]protocol.Request, smallBatch)}
	}}
	longBatches = sync.Pool{New: func() any { return &commands{batch: make([]protocol.Request, 4*shard.BatchSize)} }}
	longInputs  = sync.Pool{New: func() any { return new([longInput]byte) }}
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

// shrink returns the borrowed parts of an empty workspace to their pools.
func (w *workspace) shrink() {
	if long := w.short; long != nil {
		w.commands, *long = *long, w.commands
		w.short = nil
		longBatches.Put(long)
	}
	if w.shortIn != nil {
		longInputs.Put((*[longInput]byte)(w.in))
		w.in, w.shortIn = w.shortIn, nil
	}
}
