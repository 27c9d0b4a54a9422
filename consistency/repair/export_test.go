package repair

import (
	"time"

	"github.com/attunekv/attune/cluster"
)

// Every sets how often the backend is looked at.
func (f *Backfiller) Every(d time.Duration) { f.every = d }

// Peers returns the sources of Run.
func (f *Backfiller) Peers() []cluster.Member { return f.peers() }

// Timeout returns how long a peer may take.
func (f *Fetcher) Timeout() time.Duration { return f.timeout }

// Rounds returns how often the peers were asked.
func (f *Fetcher) Rounds() int64 { return f.asked.Load() }
