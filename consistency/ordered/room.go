package ordered

import "github.com/attunekv/attune/internal/resource/pressure"

// Room reports what writes wait for, and no limit. All writes of the shard queue at its leader, so each controller
// notices overload by their latency. A limit at the leader would delay only its own clients, and those of the followers
// would take their place.
func (e *Engine) Room() pressure.Room {
	if e.replica.Queue().Slow() {
		return pressure.Room{Bytes: pressure.Unlimited, Reason: pressure.Backend}
	}
	return pressure.Room{Bytes: pressure.Unlimited, Reason: pressure.Quorum}
}
