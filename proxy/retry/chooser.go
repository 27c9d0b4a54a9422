package retry

import (
	"time"

	"github.com/attunekv/attune/protocol"
)

// Controller is a place at which commands are tried. Its zero value stands for none.
type Controller interface {
	comparable
	Status() Status
}

// Chooser chooses among the controllers of a port. Its methods change nothing, and do not block.
type Chooser[C Controller] interface {
	// Current returns the controller that the port uses, or none if no address is known.
	Current() C
	// Alternative returns a controller that is as good as any, and is not among tried; or none.
	Alternative(tried ...C) C
	// History returns what the rounds of the port have learned.
	History() *History
}

// Status is what a controller has last announced.
type Status struct {
	// Responds is set while its announcements arrive. Otherwise IsSilent is set if its standing connection is still open.
	Responds, IsSilent bool
	IsReady            bool // it serves its level
	// Once says which writes have receipts there, if they are numbered.
	Once protocol.Once
	// Mixes is set if it takes a Mixed attempt. ChecksReads is set if it takes the reads that are repeated after one.
	Mixes, ChecksReads bool
	// Connected is when the proxy first reached the controller's present process. It is zero if Once is OnceNever.
	Connected time.Time
}

// exists reports whether c is a controller, and not none.
func exists[C Controller](c C) bool {
	var none C
	return c != none
}
