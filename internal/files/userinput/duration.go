package userinput

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

var (
	leadingDays = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)d`)
	// These match the blanks that can be dropped. Those within a number or a unit cannot: 1 5s is not 15s.
	beforeUnit = regexp.MustCompile(`([0-9])\s+(\pL)`)
	afterUnit  = regexp.MustCompile(`(\pL)\s+([0-9])`)
)

// Duration parses a duration as [time.ParseDuration] does, but ignores case and the blanks around a unit, as in 100 ms or
// 1h 30m. It also accepts leading days of 24 hours: 1d, 1.5d or 1d12h.
func Duration(s string) (time.Duration, error) {
	text := beforeUnit.ReplaceAllString(strings.ToLower(s), "$1$2")
	text = afterUnit.ReplaceAllString(text, "$1$2")
	if m := leadingDays.FindStringSubmatch(text); m != nil {
		days, _ := strconv.ParseFloat(m[1], 64) // too many become +Inf, which is rejected below
		text = strconv.FormatFloat(days*24, 'f', -1, 64) + "h" + text[len(m[0]):]
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, fmt.Errorf("want a duration such as 500ms or 10s, have %q", s)
	}
	return d, nil
}
