package proxy

import (
	"sync"

	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

// workspace has the slices that grow with the commands of a session. A session borrows them only while it has input, so
// that an idle connection keeps nothing of its longest pipeline. All of them are empty.
type workspace struct {
	commands   []command
	states     []*retry.Command
	segments   [][]byte
	numberings []byte
	output     []byte
	keys       roundKeys
	metaKeys   []byte
}

var workspaces = sync.Pool{New: func() any { return new(workspace) }}

// borrowWorkspace is called when input has arrived.
func (s *session) borrowWorkspace() {
	w := workspaces.Get().(*workspace)
	s.workspace, s.round.keys, s.round.metaKeys = w, w.keys, w.metaKeys
	s.round.commands, s.states, s.segments, s.numbering.requests, s.out.pending = w.commands, w.states, w.segments, w.numberings, w.output
}

// shed gives up the memory that a session does not need while it waits for input. All commands must have been answered.
func (s *session) shed() {
	if s.workspace != nil {
		*s.workspace = workspace{s.round.commands[:0], s.states[:0], s.segments[:0], s.numbering.requests[:0], s.out.pending[:0], s.round.keys, s.round.metaKeys[:0]}
		workspaces.Put(s.workspace)
	}
	s.workspace, s.round.commands, s.states, s.segments, s.numbering.requests, s.out.pending = nil, nil, nil, nil, nil, nil
	s.round.keys, s.round.metaKeys = roundKeys{}, nil
	s.request = protocol.Request{} // it refers to the input
	s.in.shrink()
}
