package userinput

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// unitLetters are the first letters of the units, in ascending powers of 1024 or 1000.
const unitLetters = "kmgtpe"

var (
	sizePattern = regexp.MustCompile(`^([0-9.,]+)\s*(?:([kmgtpe])(i?b?)|b)?$`)
	// grouped matches a number with commas between thousands.
	grouped = regexp.MustCompile(`^[0-9]{1,3}(,[0-9]{3})+(\.[0-9]+)?$`)
)

// Size parses a number of bytes. Units are KiB and K for 1024 bytes, as in memcached, KB for 1000, and so on; case is
// ignored. A comma may separate thousands. A decimal comma is rejected, as it could be misread as a size that is wrong
// by orders of magnitude.
func Size(s string) (int64, error) {
	bad := func(hint string) (int64, error) {
		return 0, fmt.Errorf("want a size such as 64MiB or 1GiB, have %q%s", s, hint)
	}
	m := sizePattern.FindStringSubmatch(strings.ToLower(strings.TrimSpace(s)))
	if m == nil {
		return bad("")
	}
	number, letter, unit := m[1], m[2], m[3]
	if strings.Contains(number, ",") {
		if !grouped.MatchString(number) {
			return bad(": a decimal point is written as in 1.5GiB")
		}
		number = strings.ReplaceAll(number, ",", "")
	}
	n, err := strconv.ParseFloat(number, 64)
	if letter != "" {
		base := 1024.0
		if unit == "b" {
			base = 1000
		}
		n *= math.Pow(base, float64(strings.Index(unitLetters, letter)+1))
	}
	if err != nil || n >= math.MaxInt64 {
		return bad("")
	}
	return int64(n), nil
}
