package upstream

import (
	"time"

	"github.com/attunekv/attune/protocol"
)

const (
	// reconnectAfter is the silence after which the standing connection is replaced. It is also the timeout for a new one.
	reconnectAfter = 3 * time.Second
	// probeEvery is the time between two probes of a controller. After one has failed, it is reconnectAfter.
	probeEvery = 10 * time.Second
	// probePause is the least such time.
	probePause = time.Second
	// lookupEvery is the time between two lookups of a host name, and also how long one is waited for.
	lookupEvery = 2 * time.Second
	// A controller counts as silent after a time without an announcement that is between leastSilence and mostSilence: see
	// standing.patience.
	leastSilence = 2*protocol.AnnounceEvery + secondLook
	mostSilence  = 600 * time.Millisecond
	// secondLook is the last part of that time. It is waited for separately: if the proxy itself was held up, the
	// announcement has arrived meanwhile.
	secondLook = 50 * time.Millisecond
)
