package ordered

import (
	"time"

	"github.com/attunekv/attune/consistency/ordered/group"
)

// quickWrite is the longest typical write of the log with which an election is worth a mere suspicion. An election takes several
// writes in a row. With slower ones it fails commands that would have outlasted a short pause of the leader.
const quickWrite = 75 * time.Millisecond

// PeerSilent is [group.Core.PeerSilent]. A wrong report can cost an election, and nothing else. A member with a slow log ignores
// the report, and waits for the election timeout. PeerSilent does not block.
func (e *Engine) PeerSilent(id uint64) {
	if e.o.Disk.TypicalWrite() <= quickWrite {
		e.loop.post(func(c *group.Core) { c.PeerSilent(id) })
	}
}
