package consistency

import (
	"errors"
	"time"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip"
	"github.com/attunekv/attune/consistency/ordered"
	"github.com/attunekv/attune/replica"
)

// Salvaged is what could be read of a data directory.
type Salvaged struct {
	Node    string // the name of the controller that wrote it
	Gen     uint32 // the generation of the data, as in the stamps of a backend
	Replica *replica.Replica
	// Clock is the reading of the expiry clock, in unix milliseconds, at the wall-clock time Time.
	Clock int64
	Time  time.Time
	// Missing lists each damage, with its position and the bytes lost.
	Missing []string
}

// Salvage reads the intact parts of an unused data directory, without modifying it. into
// opens a replica that keeps bytes in this process.
func Salvage(dir string, into func(replica.Options) *replica.Replica) (*Salvaged, error) {
	s := new(Salvaged)
	rest, err := disk.OpenSalvage(dir, disk.Raft)
	if errors.Is(err, disk.ErrFormat) {
		rest, err = disk.OpenSalvage(dir, disk.Journal)
		if err != nil {
			return nil, err
		}
		s.Time = time.Now() // items expire by the wall clock
		s.Clock = s.Time.UnixMilli()
		s.Replica, err = gossip.Salvage(rest, into)
	} else if err == nil {
		s.Replica, s.Clock, err = ordered.Salvage(rest, into)
		if err == nil {
			s.Time, err = rest.WallTime(s.Clock)
		}
	}
	if err != nil {
		return nil, err
	}
	s.Node, s.Gen, s.Missing = rest.Manifest.ID.Name, rest.Manifest.ID.Gen, rest.Missing
	return s, nil
}
