package cluster

import "fmt"

// rejection is the error of a refused handshake. reason is the text of the REFUSED frame.
type rejection struct{ reason string }

// These texts mark the rejections that are usual while a controller restarts or joins. They end when gossip has arrived.
const (
	obsoleteID   = " is obsolete: "
	notMemberYet = "not a member of a cluster yet"
)

// neverMerged ends the rejection of a controller of another cluster.
const neverMerged = "they are never merged; correct --join"

// printable truncates text from a peer and replaces its control characters, so that it is safe to log.
func printable(b []byte) string {
	b = b[:min(len(b), maxReason)]
	text := make([]rune, 0, len(b))
	for _, r := range string(b) {
		if r < ' ' || r == 0x7f {
			r = ' '
		}
		text = append(text, r)
	}
	return string(text)
}

func expiredError(name string) error {
	return fmt.Errorf("%s runs a release before 0.10.0: upgrade all controllers to 0.10.0 first, one release at a time, or stop all and upgrade them together; see docs/guide/upgrade.md", printable([]byte(name)))
}
