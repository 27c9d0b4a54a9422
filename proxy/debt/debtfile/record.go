package debtfile

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"time"
)

// Record is a debt: the value of Key is to be removed if it was written before a time.
type Record struct {
	Key    string
	Before time.Time
	// LastingBefore takes the place of Before in a keyspace with eviction=none. It is zero if any value stays there.
	LastingBefore time.Time
}

// encode returns a line for each record. An empty line comes first, which ends any line that a failure has torn.
func encode(records []Record) []byte {
	data, now := []byte{'\n'}, time.Now()
	var text []byte
	for _, r := range records {
		text = fmt.Appendf(text[:0], "%d %d %+q", toWall(r.Before, now), toWall(r.LastingBefore, now), r.Key)
		data = fmt.Appendf(data, "%08x %s\n", crc32.ChecksumIEEE(text), text)
	}
	return data
}

// decode parses a line, and returns false if it is damaged.
func decode(line []byte) (r Record, isValid bool) {
	hex, text, _ := bytes.Cut(bytes.TrimSuffix(line, []byte("\n")), []byte(" "))
	sum, err := strconv.ParseUint(string(hex), 16, 32)
	fields := strings.SplitN(string(text), " ", 3)
	if err != nil || uint32(sum) != crc32.ChecksumIEEE(text) || len(fields) != 3 {
		return Record{}, false
	}
	before, errBefore := strconv.ParseInt(fields[0], 10, 64)
	lastingBefore, errLasting := strconv.ParseInt(fields[1], 10, 64)
	key, errKey := strconv.Unquote(fields[2])
	now := time.Now()
	return Record{key, fromWall(before, now), fromWall(lastingBefore, now)}, errBefore == nil && errLasting == nil && errKey == nil
}

// toWall returns a time in microseconds since 1970, by the wall clock as it is set now. The zero time gives 0.
func toWall(t, now time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return now.Add(-now.Sub(t)).UnixMicro()
}

// fromWall is the reverse of toWall. Its result has a reading of the monotonic clock, and is not after now, even if the wall clock
// was set back.
func fromWall(micros int64, now time.Time) time.Time {
	if micros == 0 {
		return time.Time{}
	}
	return now.Add(-max(now.Sub(time.UnixMicro(micros)), 0))
}
