// Package usage has the report in which a proxy tells a controller how the commands of one login have fared. A report names no
// application, as the controller knows that from the login of its stream. docs/design/admin.md has the format and its reasons.
package usage

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
)

const (
	// Every is the time between two reports.
	Every = 5 * time.Second
	// MaxInterval limits the time that a report covers.
	MaxInterval = 10 * time.Minute
	// Buckets is the length of [Counts.Latencies].
	Buckets = 25

	maxEncoded = 4 << 10 // bytes; it leaves room for the fields of later releases
	maxText    = 80      // bytes
	maxCount   = 1 << 40 // so that no sum overflows
)

// Report covers the time since the last one that a controller has confirmed.
type Report struct {
	Source
	Version  string `json:"version"`
	Interval int64  `json:"interval_ms"`
	Owed     uint64 `json:"owed"` // the debts that are in the proxy's memory now
	Counts
}

// Source names a port of a proxy. It stays the same when the proxy restarts.
type Source struct {
	Machine string `json:"machine"`
	Listen  string `json:"listen"`
}

// Counts describe the commands of some time.
type Counts struct {
	Commands uint64 `json:"commands"` // a multi-get of the text dialect counts once
	Failed   uint64 `json:"failed"`
	// These count the keys that were read. One whose read has failed is a miss. Cached are the hits and misses that the proxy's
	// cache has answered.
	Hits   uint64 `json:"hits"`
	Misses uint64 `json:"misses"`
	Cached uint64 `json:"cached"`
	// Latencies is a histogram of the commands that needed a controller. Bucket i counts those below 2^i microseconds, and the last
	// one all longer ones. Took is their sum, in microseconds.
	Latencies [Buckets]uint64 `json:"latencies"`
	Took      uint64          `json:"took_us"`
}

// Add adds other to c.
func (c *Counts) Add(other *Counts) {
	c.Commands += other.Commands
	c.Failed += other.Failed
	c.Hits += other.Hits
	c.Misses += other.Misses
	c.Cached += other.Cached
	c.Took += other.Took
	for i, count := range other.Latencies {
		c.Latencies[i] += count
	}
}

// Text returns text as a report may have it: shortened, and with a question mark for each character that a terminal, a page or a
// table could take for more than a letter.
func Text(text string) string {
	plain := strings.Map(func(r rune) rune {
		isPlain := unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("._-+:/@[]", r)
		if isPlain && r <= unicode.MaxASCII {
			return r
		}
		return '?'
	}, text)
	return plain[:min(len(plain), maxText)]
}

// Encode returns r as one line, without a line end.
func (r *Report) Encode() []byte {
	encoded, _ := json.Marshal(r) // all of its fields can be encoded
	return encoded
}

// Parse decodes a report, and ignores fields that it does not know. Its texts pass through [Text]. It fails if the report is too
// long, or a number is out of range. The error has nothing of the input.
func Parse(encoded []byte) (r Report, err error) {
	if len(encoded) > maxEncoded {
		return Report{}, fmt.Errorf("a report has at most %d bytes", maxEncoded)
	}
	if json.Unmarshal(encoded, &r) != nil {
		return Report{}, errors.New("a report is an object of JSON, with texts and whole numbers")
	}
	if r.Interval <= 0 || r.Interval > MaxInterval.Milliseconds() {
		return Report{}, fmt.Errorf("a report covers between 1ms and %v", MaxInterval)
	}
	if max(r.Owed, r.Commands, r.Failed, r.Hits, r.Misses, r.Cached, slices.Max(r.Latencies[:])) > maxCount {
		return Report{}, fmt.Errorf("a count of a report is at most %d", uint64(maxCount))
	}
	r.Machine, r.Listen, r.Version = Text(r.Machine), Text(r.Listen), Text(r.Version)
	return r, nil
}
