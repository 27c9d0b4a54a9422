package cluster

import "errors"

// Errors of Call and Stream. With any other error the outcome is unknown: the request may
// have been executed.
var (
	// ErrNotSent is wrapped by errors of Call and Stream if the request was not executed
	// and never will be: the peer is unknown, unreachable or overloaded, rejects this
	// controller, or has no handler for the request. The caller may retry, there or elsewhere.
	ErrNotSent = errors.New("not sent")
	// ErrLost is wrapped by errors of Call if the connection broke after the request was
	// sent: it may have been executed.
	ErrLost = errors.New("connection lost while waiting for the response")
	// ErrClosed is returned by calls of a Cluster after Close.
	ErrClosed = errors.New("this controller is shutting down")
)

// ErrEnded stops a controller without a data directory whose cluster can elect no leader any more. As long as the
// controller announces that cluster, its peers found no new one. So it must start over.
var ErrEnded = errors.New("the cluster has lost its leader for good")
