package protocol

import (
	"bytes"
	"strings"
	"time"
)

// The command readiness is attune's own. It turns a text connection into a stream of lines, each of which says whether the
// controller is ready, and how its clients log in:
//
//	READY login=none
//	NOT_READY login=required disk is full: ...
//
// The stream ends before a stopping controller refuses any command. The command needs no login, like /readyz.

// ReadinessCommand is that command, as it is sent.
const ReadinessCommand = readiness + crlf

// AnnounceEvery is the time between two lines of the stream.
const AnnounceEvery = 250 * time.Millisecond

const (
	readiness   = "readiness"
	ready       = "READY"
	notReady    = "NOT_READY"
	loginsField = "login="
)

// Logins says whether the clients of a server log in.
type Logins string

// The values of Logins.
const (
	NoLogins       Logins = "none"
	OptionalLogins Logins = "optional"
	RequiredLogins Logins = "required"
)

// Announcement is a line of the response to the command readiness.
type Announcement struct {
	Ready  bool
	Logins Logins
	Why    string // the reason why the controller is not ready
}

// Append appends the line. Line ends in a.Why become blanks.
func (a Announcement) Append(dst []byte) []byte {
	if a.Ready {
		return appendLine(dst, ready+" "+loginsField+string(a.Logins))
	}
	why := strings.NewReplacer("\r", " ", "\n", " ").Replace(a.Why)
	return appendLine(dst, notReady+" "+loginsField+string(a.Logins)+" "+why)
}

// ParseAnnouncement parses a line, with or without its end. valid is false for the response of a server without the command.
func ParseAnnouncement(line []byte) (a Announcement, valid bool) {
	state, rest := cutWord(bytes.TrimRight(line, crlf))
	field, rest := cutWord(rest)
	logins, found := bytes.CutPrefix(field, []byte(loginsField))
	a = Announcement{Ready: string(state) == ready, Logins: Logins(logins), Why: string(bytes.TrimLeft(rest, " "))}
	return a, found && (a.Ready || string(state) == notReady)
}
