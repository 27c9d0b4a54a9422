package view

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/width"

	"github.com/attunekv/attune/cmd/attune/internal/console"
)

// topTable is a table of attune top. Its first column has names, and the others have numbers.
type topTable struct {
	head     []string
	rows     [][]string
	textLast bool // the last column has text
}

func (t *topTable) add(cells ...string) { t.rows = append(t.rows, cells) }

// lines returns the head and the rows, each no wider than most terminal columns. Long names are shortened first.
func (t *topTable) lines(most int) (lines []string) {
	const gap, shortestName = "  ", 16
	if len(t.rows) == 0 {
		return []string{fit(t.head[0], most), "none"}
	}
	all := slices.Concat([][]string{t.head}, t.rows)
	widths, others := make([]int, len(t.head)), 0
	for i := range widths {
		for _, row := range all {
			widths[i] = max(widths[i], columns(row[i]))
		}
		if i > 0 {
			others += len(gap) + widths[i]
		}
	}
	widths[0] = min(widths[0], max(most-others, shortestName))
	for _, row := range all {
		name := shorten(row[0], widths[0])
		var line strings.Builder
		line.WriteString(name + strings.Repeat(" ", widths[0]-columns(name)))
		for i := 1; i < len(row); i++ {
			line.WriteString(gap)
			if !t.textLast || i < len(row)-1 {
				line.WriteString(strings.Repeat(" ", widths[i]-columns(row[i])))
			}
			line.WriteString(row[i])
		}
		lines = append(lines, fit(strings.TrimRight(line.String(), " "), most))
	}
	return lines
}

// columns returns how wide a text is in a terminal.
func columns(text string) (n int) {
	for _, r := range text {
		switch kind := width.LookupRune(r).Kind(); {
		case unicode.In(r, unicode.Mn, unicode.Me):
		case kind == width.EastAsianWide || kind == width.EastAsianFullwidth:
			n += 2
		default:
			n++
		}
	}
	return n
}

// fit replaces the control characters in text, and truncates it to a width of most terminal columns.
func fit(text string, most int) string {
	text = console.WithoutControls(text)
	for i, r := range text {
		most -= columns(string(r))
		if most < 0 {
			return text[:i]
		}
	}
	return text
}

// shorten cuts out the middle of a name that is wider than most terminal columns. It keeps the end, because
// keys tend to differ there.
func shorten(name string, most int) string {
	if columns(name) <= most {
		return name
	}
	head, tail := fit(name, most/2), []rune(name)
	for columns(string(tail)) > most-columns(head)-1 {
		tail = tail[1:]
	}
	return head + "…" + string(tail)
}

// scaled formats v with at most three digits, in the first of units that allows this. Each unit is step times
// the previous one.
func scaled(v, step float64, units ...string) string {
	unit := 0
	for ; v >= 999.5 && unit < len(units)-1; unit++ {
		v /= step
	}
	if v < 9.95 && (unit > 0 || v != float64(int(v))) {
		return fmt.Sprintf("%.1f%s", v, units[unit])
	}
	return fmt.Sprintf("%.0f%s", v, units[unit])
}

func quantity(v float64) string { return scaled(v, 1000, "", "k", "M", "G") }

func byteSize(v float64) string {
	return scaled(float64(int64(v)), 1024, " B", " KiB", " MiB", " GiB", " TiB")
}

func latency(seconds float64) string {
	return scaled(float64(int64(seconds*1e6)), 1000, " µs", " ms", " s")
}

// lifetime formats a TTL in the largest unit in which it is at least 2, or exactly 1.
func lifetime(seconds int64) string {
	for _, unit := range []struct {
		name    string
		seconds int64
	}{{"d", 86400}, {"h", 3600}, {"m", 60}} {
		if seconds >= 2*unit.seconds || seconds == unit.seconds {
			return fmt.Sprintf("%d%s", (seconds+unit.seconds/2)/unit.seconds, unit.name)
		}
	}
	return fmt.Sprintf("%ds", seconds)
}

// percentage formats a share. It adds a decimal below 10% and above 99%, where a whole number is too coarse.
func percentage(share float64) string {
	small := share > 0 && share < 0.0995
	nearlyAll := share > 0.99 && share < 0.9995
	if small || nearlyAll {
		return finePercentage(share)
	}
	return fmt.Sprintf("%.0f%%", 100*share)
}

func finePercentage(share float64) string { return fmt.Sprintf("%.1f%%", 100*share) }

func ratioOrDash(ratio *float64) string {
	if ratio == nil {
		return "-"
	}
	return percentage(*ratio)
}
