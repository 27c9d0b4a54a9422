package protocol

import "bytes"

// With the command report, a proxy sends a report of package usage, on a stream of its trunk and after its login. A controller that
// refuses it responds with an error and the reason, instead of ReportTaken.
const (
	ReportTaken = "OK"

	report = "report"
)

// ReportCommand returns the command for an encoded report.
func ReportCommand(encoded []byte) []byte { return []byte(report + " " + string(encoded) + crlf) }

// ReadsItem reports whether the request asks for an item, and so has a hit or a miss for each of its keys.
func (r Relay) ReadsItem() bool { return r.get && !(r.dialect == meta && r.verb == 'e') }

// IsHit reports whether a part of a response has an item that the request has asked for.
func (r Relay) IsHit(part []byte) bool {
	switch {
	case !r.ReadsItem():
		return false
	case r.dialect == binary:
		return binStatusOf(part) == binOK
	}
	return bytes.HasPrefix(part, []byte("VA")) || bytes.HasPrefix(part, []byte("HD")) // VALUE, too
}

// CountKeys returns the number of keys in the line of a text read: a get, gets, gat or gats.
func CountKeys(line []byte) (keys int) {
	for range KeysOf(line) {
		keys++
	}
	if command, _ := cutWord(line); bytes.HasPrefix(command, []byte("gat")) { // its first argument is the TTL
		return max(keys-1, 0)
	}
	return keys
}
