package cluster

import (
	"slices"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// Degradation is how far the condition of its disks limits the part of a controller in its cluster. Each value includes
// the limits of those before it.
type Degradation uint32

const (
	// Writable means none.
	Writable Degradation = iota
	// ReadOnly announces [members.Member.DiskFull].
	ReadOnly
	// Unready announces that the controller serves no clients, whatever SetReady says.
	Unready
	// Isolated drops all messages to and from peers. These then treat the controller as dead.
	Isolated
)

// Degradation returns the last argument of SetDegradation.
func (s *identity) Degradation() Degradation { return Degradation(s.degradation.Load()) }

// SetDegradation changes the degradation. One goroutine calls it.
func (c *Cluster) SetDegradation(s Degradation) {
	if Degradation(c.degradation.Swap(uint32(s))) == s {
		return
	}
	c.faults.setIsolated(s == Isolated)
	if s == Isolated {
		c.conns.closeIf(func(connPeer) bool { return true }) // peers notice that at once, as after a kill
	}
	sleep.Wake(c.metaChanged)
	c.members.Changed()
}

// SetDiskSlow announces [members.Member.DiskSlow].
func (c *Cluster) SetDiskSlow(slow bool) {
	if c.diskSlow.Swap(slow) != slow {
		sleep.Wake(c.metaChanged)
	}
}

// SlowerThanPeers reports whether this controller leaves writes to peers because its disk is slow. Unlike with a full disk,
// it still executes those that no peer can.
func (s *identity) SlowerThanPeers() bool { return s.diskSlow.Load() && s.Degradation() >= ReadOnly }

// isolation is the Kind of the partition that implements Isolated. It is the first of the active faults. Operators
// neither see nor clear it.
const isolation = "isolation"

func (fs *faults) setIsolated(isolated bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	all := fs.injected()
	if isolated {
		all = slices.Concat([]Fault{{Kind: isolation}}, all)
	}
	fs.setLocked(all)
}

// injected is list without the isolation.
func (fs *faults) injected() []Fault {
	all := fs.list()
	if len(all) > 0 && all[0].Kind == isolation {
		return all[1:]
	}
	return all
}
