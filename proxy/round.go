package proxy

import (
	"hash/maphash"
	"slices"

	"github.com/attunekv/attune/proxy/retry"
)

const (
	// maxRound limits the commands of a round with writes.
	maxRound = 256
	// maxReadRound limits those of a round of reads. A multi-get should be one round, as each waits anew for a quorum, or for a
	// shard that is dead.
	maxReadRound = 1024
)

// round is consecutive commands that are sent together. The next round begins when all are answered.
type round struct {
	commands      []command
	passed        int  // so many of them need a controller
	reads, writes bool // it has such commands: see mixing.go
	// flushes is set if it consists of flushes. These have rounds of their own, as they get no numbers.
	flushes bool
	gets    bool // the response to some write may have a value
	noReply bool // some write has noreply
	// isApart is set if it has a command that shares no round with the other kind.
	isApart bool
	// hasStats is set if it asks for statistics, some of which wait for peers or scan all items.
	hasStats bool
	keys     roundKeys
	metaKeys []byte // memory for the keys of its meta commands
}

// keepKey returns a copy of a meta command's key that lasts as long as r. The parser decodes base64 into memory that it reuses.
func (r *round) keepKey(key []byte) []byte {
	r.metaKeys = append(r.metaKeys, key...)
	return r.metaKeys[len(r.metaKeys)-len(key):]
}

func (r *round) kind() retry.Kind {
	switch {
	case !r.writes:
		return retry.Reads
	case r.reads:
		return retry.Mixed
	case r.flushes:
		return retry.Flushes
	case r.gets:
		return retry.Touches
	}
	return retry.Writes
}

// isFull reports whether r has no room for a write, or else for a read.
func (r *round) isFull(forWrite bool) bool {
	if r.writes || forWrite {
		return len(r.commands) >= maxRound
	}
	return len(r.commands) >= maxReadRound
}

// count returns how many of some commands of r count as reads and as writes.
func (r *round) count(commands []command) (reads, writes int) {
	switch {
	case r.reads && r.writes:
		writes = countWrites(commands)
	case r.writes:
		writes = len(commands)
	}
	return len(commands) - writes, writes
}

// clear empties r, and keeps its memory.
func (r *round) clear() {
	clear(r.commands)
	*r = round{commands: r.commands[:0], keys: roundKeys{read: r.keys.read[:0], written: r.keys.written[:0]}, metaKeys: r.metaKeys[:0]}
}

// roundKeys has the hashes of the keys in a round. They are gathered only once the round has both reads and writes.
type roundKeys struct {
	read, written []uint64
	commands      int  // so many of the round are in these lists
	overlap       bool // some key is in both
}

var keySeed = maphash.MakeSeed()

// add adds the keys of c. It returns false if the round then reads more than maxReadRound keys.
func (k *roundKeys) add(c *command) bool {
	k.commands++
	switch {
	case c.request == nil:
	case c.Writes:
		k.addWritten(maphash.Bytes(keySeed, c.op.key))
	default:
		for key := range c.keys {
			if len(k.read) > maxReadRound {
				break
			}
			k.addRead(maphash.Bytes(keySeed, key))
		}
	}
	return len(k.read) <= maxReadRound
}

func (k *roundKeys) addWritten(key uint64) {
	k.written = append(k.written, key)
	k.overlap = k.overlap || slices.Contains(k.read, key)
}

func (k *roundKeys) addRead(key uint64) {
	k.read = append(k.read, key)
	k.overlap = k.overlap || slices.Contains(k.written, key)
}
