package cluster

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
