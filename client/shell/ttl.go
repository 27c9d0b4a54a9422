package shell

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/files/userinput"
)

// maxRelative is the longest time to live that the protocol takes as a duration. A larger number is a unix time.
const maxRelative = 30 * 24 * time.Hour

// ttlOf converts a number of seconds, or a duration such as 10m, into an expiration time of the protocol.
func ttlOf(s string) (int32, error) {
	if ttl, err := strconv.ParseInt(s, 10, 32); err == nil {
		return int32(ttl), nil
	}
	d, err := userinput.Duration(s)
	if err != nil || d < 0 {
		return 0, usageError(fmt.Sprintf("%q is not a number of seconds, or a duration such as 10m", s))
	}
	seconds := int64(math.Ceil(d.Seconds())) // rounding down to 0 would mean never
	if d > maxRelative {
		seconds += time.Now().Unix()
	}
	if seconds > math.MaxInt32 {
		return 0, usageError(fmt.Sprintf("%s ends after January 2038, which is the limit of this command", s))
	}
	return int32(seconds), nil
}

func (sh *shell) ttl(in input) error {
	seconds, found, err := sh.timeLeft(in)
	if err == nil && !found {
		return negativeReply("NOT_FOUND")
	}
	return sh.result(seconds, err)
}

func (sh *shell) exists(in input) error {
	_, found, err := sh.timeLeft(in)
	if err == nil && !found {
		fmt.Fprintln(sh.out, 0)
		return ErrNo
	}
	return sh.result("1", err)
}

// timeLeft asks when the key of a command expires. With the flag u, that does not count as a use of the item.
func (sh *shell) timeLeft(in input) (seconds string, found bool, err error) {
	keys, err := keysOf(in.args)
	if err != nil {
		return "", false, err
	}
	err = sh.client.Raw(sh.ctx, []byte("mg "+keys[0]+" t u\r\n"), func(line, _ []byte) bool {
		if fields := strings.Fields(string(line)); len(fields) > 1 && fields[0] != "EN" {
			seconds, found = strings.TrimPrefix(fields[1], "t"), true
		}
		return false
	})
	return seconds, found, err
}
