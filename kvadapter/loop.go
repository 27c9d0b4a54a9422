package kvadapter

import "github.com/attunekv/attune/kvadapter/internal/memcached"

// Receiver takes the outcome of [LoopReader.Get]. [memcached.Receiver] has the methods.
type Receiver = memcached.Receiver
