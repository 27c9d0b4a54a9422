// Package failure is the catalogue of the errors that clients get as SERVER_ERROR. Each says whether the command may
// have been executed. The Go client uses the catalogue to decide whether to retry, the simulation checks the server
// against it, and the list in docs/reference/errors.md is generated from it.
//
// Errors travel between controllers, and to clients, as text. So an entry is recognized as a prefix of the text, and a
// prefix never changes once it has been released.
package failure

import "strings"

// Outcome says whether a failed command may have been executed.
type Outcome int

const (
	// Unknown means that a write may have taken effect, or may still do so within its op-timeout.
	Unknown Outcome = iota
	// NotExecuted means that the command had no effect, and that another controller may well execute it.
	NotExecuted
	// Refused is like NotExecuted, but retrying at once on another controller does not help.
	Refused
)

// Failure is an entry of the catalogue, and an error. The text that a client gets may have details after Text.
type Failure struct {
	Text    string
	Outcome Outcome
}

func (f *Failure) Error() string { return f.Text }

var catalogue []*Failure

func define(outcome Outcome, text string) error {
	f := &Failure{Text: text, Outcome: outcome}
	catalogue = append(catalogue, f)
	return f
}

// Failures after which the command was not executed.
var (
	NoQuorum       = define(NotExecuted, "no quorum: too few controllers can reach each other")
	TooFewReplicas = define(NotExecuted, "no quorum: too few replicas respond for a read that is as new as required")
	NotMember      = define(NotExecuted, "not ready: this controller is not a full member of its cluster yet")
	Draining       = define(NotExecuted, "not ready: this controller is stopping")
	TooStale       = define(NotExecuted, "not ready: this replica is older than max-staleness")
	CatchingUp     = define(NotExecuted, "not ready: this replica is catching up with the others")
	LacksWarmFrom  = define(NotExecuted, "not ready: this controller lacks the warm-from of its peers, which pass these keys to the old servers")
	ClockSkew      = define(NotExecuted, "clock skew: this controller's clock is too far ahead of the others'; set it (NTP), then restart, or raise max-skew")
	Suspended      = define(NotExecuted, "this controller was stopped for some seconds; try again")
	NoHolder       = define(NotExecuted, "not executed: no controller that holds this part of the keys can be reached; try again")
	Cutover        = define(NotExecuted, "not executed: the key is changing over to another shard; retry")
	HolderChanged  = define(NotExecuted, "the controller that this connection used for these keys is out of reach: connect again")
	BackendStalled = define(NotExecuted, "not executed: the backend has not taken earlier writes; retry when it does")
	NoValue        = define(NotExecuted, "nothing was done: the current value is unavailable; try again")
	ValueLost      = define(NotExecuted, "the value is lost here, and a controller that may have it does not answer; try again")
	Expired        = define(NotExecuted, "nothing was done: the deadline passed before its execution; see op-timeout")
	NotBegun       = define(NotExecuted, "timed out before it could be carried out; see op-timeout")
	FetchTimeout   = define(NotExecuted, "timed out while the value was fetched from the store or another controller; see op-timeout")
	ReadTimeout    = define(NotExecuted, "timed out; the item could not be read")
	DiskFull       = define(NotExecuted, "disk is full")
	DiskHangs      = define(NotExecuted, "not ready: the disk hangs")
	ProxyAlone     = define(NotExecuted, "not executed: the proxy reaches no controller")
	ProxyTimeout   = define(NotExecuted, "not executed: the timeout of the proxy has passed")
	Skipped        = define(NotExecuted, "not executed: an earlier write of the pipeline has failed")
	Deferred       = define(NotExecuted, "not executed: an earlier write of the pipeline has failed in another keyspace")
	OldValue       = define(NotExecuted, "not executed: the proxy has yet to remove the old value of a failed write")

	LeaderDiskFull = define(Refused, "a disk is full: see the log of the controller that leads")
	Busy           = define(Refused, "busy: too many writes are waiting, try again")
	BackendBusy    = define(Refused, "backend overloaded: write rejected, retry later")
	Contended      = define(Refused, "key is being overwritten too fast to be read")
	ProxyFull      = define(Refused, "not executed: the request exceeds the memory of the proxy")
	Overtaken      = define(Refused, "not executed: a later write of the pipeline was executed, and the item may have changed since")
	// Rare refusals name their cause after this text and a colon.
	_ = define(Refused, "not executed")
)

// Failures after which a write may have taken effect.
var (
	Timeout        = define(Unknown, "timed out; the outcome is unknown")
	ExecutorLost   = define(Unknown, "outcome unknown: the controller that was to execute it is unreachable")
	OwnerLost      = define(Unknown, "outcome unknown: the owner of the key does not respond")
	NoReceipt      = define(Unknown, "outcome unknown: the cluster cannot tell whether this write was executed before")
	EarlierWrite   = define(Unknown, "outcome unknown: an earlier write with noreply has failed")
	RemovalOwed    = define(Unknown, "outcome unknown: the proxy may remove the old value")
	BackendTimeout = define(Unknown, "timed out waiting for the backend; see op-timeout")
	Stopping       = define(Unknown, "controller is stopping")
	ShuttingDown   = define(Unknown, "this controller is shutting down")
	Unseen         = define(Unknown, "executed, but changes that it depends on did not arrive here in time")
	TooFewAcks     = define(Unknown, "the change took effect here, and not enough other controllers confirmed it in time; see write-acks")
	SlowDisk       = define(Unknown, "the change took effect here, and was not written to the data directory in time: the disk is slow; see op-timeout")
	// The error of a memcached or Valkey server has its address and the cause after this text.
	_ = define(Unknown, "backend")
)

// Find returns the entry whose Text is the longest prefix of text. text does not include "SERVER_ERROR ". The result is
// nil for a text that is not in the catalogue, such as an error of pebble.
func Find(text string) *Failure {
	var found *Failure
	for _, f := range catalogue {
		longer := found == nil || len(f.Text) > len(found.Text)
		if longer && strings.HasPrefix(text, f.Text) {
			found = f
		}
	}
	return found
}

// OfRead returns the error for a read that has failed with err. A read changes no value, so an unknown outcome becomes
// ReadTimeout.
func OfRead(err error) error {
	if text := err.Error(); strings.HasPrefix(text, Timeout.Error()) || strings.HasPrefix(text, "outcome unknown") {
		return ReadTimeout
	}
	return err
}

// TookEffect reports whether a write that has failed with err was executed all the same.
func TookEffect(err error) bool {
	if err == nil {
		return false
	}
	f := Find(err.Error()) // the error of a peer is only a text
	return f == Unseen || f == TooFewAcks || f == SlowDisk
}

// OfShard reports whether f means that a shard has not answered, whatever the keys were. An election causes these failures.
// f may be nil.
func (f *Failure) OfShard() bool {
	switch error(f) {
	case NoQuorum, NotMember, NoHolder, Expired, Timeout, ExecutorLost, Stopping, ShuttingDown:
		return true
	}
	return false
}

// Halts reports whether a numbered write that fails with f keeps the later ones from being executed in its shard. A
// further attempt may well succeed, and could not if these had overtaken it. f may be nil.
func (f *Failure) Halts() bool {
	switch error(f) {
	case DiskFull, DiskHangs, LeaderDiskFull, Skipped, NoReceipt:
		return true
	}
	return f.OfShard()
}

// classes are the prefixes that mean NotExecuted in every release, including later ones.
var classes = []string{"no quorum", "not ready", "clock skew"}

// OutcomeOf returns the Outcome for the text of an error, which does not include "SERVER_ERROR ".
func OutcomeOf(text string) Outcome {
	if f := Find(text); f != nil {
		return f.Outcome
	}
	for _, class := range classes {
		if strings.HasPrefix(text, class) {
			return NotExecuted
		}
	}
	return Unknown
}
