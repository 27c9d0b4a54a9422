package upstream

import (
	"bufio"
	"context"
	"errors"
	"slices"

	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/internal/transport/protonum"
	"github.com/attunekv/attune/protocol"
)

// An address that the cluster has named may since have gone to another program. So each connection to it is a trunk, on which the
// controller must announce the id of the cluster before it gets a login or a command.

var (
	errStranger = errors.New("it belongs to another cluster, or its port has other options")
	errRetired  = errors.New("the cluster has removed it, and another one has its address: take that out of controllers or, to change to the other cluster, reload once with only-listed")
	errNoID     = errors.New("its release is too old to say which cluster it belongs to")
)

// isForeign reports whether a controller has announced that it is not the one that was expected.
func isForeign(err error) bool {
	return errors.Is(err, errStranger) || errors.Is(err, errRetired) || errors.Is(err, errNoID)
}

// mustIdentify reports whether the address of c alone does not show that it is one of the cluster.
func (c *Controller) mustIdentify() bool {
	return c.isLearned.Load() || slices.Contains(c.chooser.roster.Load().retired, c.addr)
}

// identify returns nil if a new trunk leads to the cluster of the roster.
func (c *Controller) identify(ctx context.Context, trunk *mux.Trunk) error {
	a, err := firstAnnouncement(ctx, trunk)
	switch {
	case err != nil:
		return err
	case a.Protocol < protonum.Members:
		return errNoID
	case a.ID == 0:
		return errors.New("it belongs to no cluster")
	}
	c.identifiedAs.Store(a.ID)
	// If the members' addresses lead to the same new cluster, that has been founded anew on the same machines.
	isSuccessor := func(other *Controller) bool { return other.isLearned.Load() && other.identifiedAs.Load() == a.ID }
	switch {
	case a.ID == c.chooser.roster.Load().id:
		return nil
	case c.isLearned.Load():
		return errStranger
	case slices.ContainsFunc(c.chooser.All(), isSuccessor):
		return nil
	}
	return errRetired
}

// firstAnnouncement reads one announcement, on a stream of its own and without a login.
func firstAnnouncement(ctx context.Context, trunk *mux.Trunk) (protocol.Announcement, error) {
	stream, err := trunk.Open()
	if err != nil {
		return protocol.Announcement{}, err
	}
	defer stream.Close()
	defer context.AfterFunc(ctx, func() { stream.Close() })()
	_, _ = stream.Write([]byte(protocol.ReadinessCommand)) // if it fails, so does the read
	line, err := bufio.NewReaderSize(stream, protocol.MaxLine).ReadSlice('\n')
	if err != nil {
		return protocol.Announcement{}, err
	}
	a, valid := protocol.ParseAnnouncement(line)
	if !valid {
		return protocol.Announcement{}, Unexpected(line)
	}
	return a, nil
}
