// Package serverstate keeps the health, the counters and the background tasks of one memcached or Valkey server. The
// backend's type for a server embeds a [State].
//
// A get first asks [State.RejectIfDown], and fails at once if the server is down. Otherwise the backend sends it,
// counts it in Gets, and reports the outcome with [State.Answered] or [State.Failed]. After three failures in a row the
// server counts as down, and one of its [Tasks] probes it until it responds. [State.Status] and [State.Stats] show all
// that to the operator.
package serverstate
