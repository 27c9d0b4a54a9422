package oldfleet

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"
)

// release is a release of memcached, as a number that grows: 1.6.9 is 1_006_009. The meta commands have changed between
// releases, and memcached executes a value as commands if it has not understood its size. So each connection asks for the
// release before its first request.
type release int

const (
	unknownRelease release = 0
	// The meta commands of 1.5 have the same names, and another syntax.
	firstWithMeta release = 1_006_000
	// Before, the size of the value is the flag S of ms.
	firstWithSizeAsWord release = 1_006_010
	// Before, the flag b is invalid.
	firstWithBase64 release = 1_006_010
	// Before, md compares the cas of the item with 0, whatever its flag C says.
	firstWithDeleteByCAS release = 1_006_013
	// Before, a time has 32 bits and a sign, so one after January 2038 is in the past.
	firstAfter2038 release = 1_006_047
	// otherServer stands for a version that is not one of memcached. Such a server is expected to follow the latest release.
	otherServer release = math.MaxInt32
)

func (v release) String() string { return fmt.Sprintf("%d.%d.%d", v/1_000_000, v/1000%1000, v%1000) }

// ErrTooOld is the error of all requests to a memcached before 1.6. They are not sent.
var ErrTooOld = errors.New("1.6 or newer is required")

// dragonfly is the version of all releases of Dragonfly. Its meta commands have the latest syntax, and not that of 1.6.0.
const dragonfly = "1.6.0 DF"

// parseRelease parses the response to the command version.
func parseRelease(line string) (release, error) {
	version, ok := strings.CutPrefix(line, "VERSION ")
	if !ok {
		return unknownRelease, fmt.Errorf("unexpected response %.80q", line)
	}
	var minor, patch uint8
	if _, err := fmt.Sscanf(version, "1.%d.%d", &minor, &patch); err != nil || version == dragonfly {
		return otherServer, nil
	}
	return 1_000_000 + release(minor)*1000 + release(patch), nil
}

// learnRelease asks for the release of the server, unless that is known.
func (c *conn) learnRelease(timeout time.Duration) error {
	if c.release != unknownRelease {
		return nil
	}
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(c, "version\r\n"); err != nil {
		return err
	}
	line, err := c.in.ReadSlice('\n')
	if err != nil {
		return err
	}
	c.release, err = parseRelease(strings.TrimRight(string(line), "\r\n"))
	return err
}

// checkAge returns an error that wraps [ErrTooOld], or nil.
func (v release) checkAge() error {
	if v < firstWithMeta {
		return fmt.Errorf("it is memcached %v, and %w", v, ErrTooOld)
	}
	return nil
}

// checkKey returns an error that wraps [ErrRefused] if no command can name a key.
func (v release) checkKey(key []byte) error {
	switch {
	case v < firstWithBase64 && needsBase64(key):
		return errBlankInKey
	case !canBeNamed(key):
		return errLongKey
	}
	return nil
}

// admit reports whether r can be sent to a server. If not, err is the result of r.
func (v release) admit(r *Request) (ok bool, err error) {
	tooOld, badKey := v.checkAge(), v.checkKey(r.Key)
	if tooOld == nil && badKey != nil && r.Verb == Delete {
		return false, nil // the item can be neither fetched nor stored, so it cannot undo a write
	}
	err = cmp.Or(tooOld, badKey)
	return err == nil, err
}

// exptime returns the exptime nearest to t that the release understands.
func (v release) exptime(t int64) int64 {
	if v < firstAfter2038 {
		return min(max(t, math.MinInt32), math.MaxInt32)
	}
	return t
}

// sizePrefix returns what stands between the key of an ms and the size of its value.
func (v release) sizePrefix() string {
	if v < firstWithSizeAsWord {
		return " S"
	}
	return " "
}
