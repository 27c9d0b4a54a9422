package view

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/attunekv/attune/cmd/attune/internal/console"
	"github.com/attunekv/attune/controller/top"
	"github.com/attunekv/attune/controller/top/curve"
)

// wholeReport returns the lines of attune top --once.
func wholeReport(r *top.Report, of string) []string {
	const width = 1000 // more than any key needs
	var lines []string
	for _, line := range topSummary(r, of) {
		lines = append(lines, console.WithoutControls(line))
	}
	for _, t := range slices.Concat(keyTables(r), []topTable{prefixTable(r), clientTable(r), slowTable(r)}, memoryTables(r)) {
		lines = append(append(lines, ""), t.lines(width)...)
	}
	return lines
}

// answering returns how many controllers contributed to the report.
func answering(r *top.Report) (n int) {
	for _, c := range r.Controllers {
		if c.Missing == "" {
			n++
		}
	}
	return n
}

// absences returns a sentence for each reason why the report is incomplete.
func absences(r *top.Report) (sentences []string) {
	var reasons []string
	names := make(map[string][]string)
	for _, c := range r.Controllers {
		why := cmp.Or(c.Missing, c.Items)
		if why != "" && names[why] == nil {
			reasons = append(reasons, why)
		}
		names[why] = append(names[why], c.Name)
	}
	for _, why := range reasons {
		subject := names[why][0]
		if len(names[why]) > 1 {
			subject = "each of " + strings.Join(names[why], ", ")
		}
		sentences = append(sentences, subject+" "+why)
	}
	return sentences
}

// topSummary returns the lines above the tables.
func topSummary(r *top.Report, of string) []string {
	scope := of
	switch n := len(r.Controllers); {
	case n == 1:
		scope = r.Controllers[0].Name
	case answering(r) < n:
		scope = fmt.Sprintf("%d of %d controllers", answering(r), n)
	case n > 1:
		scope = fmt.Sprintf("%d controllers", n)
	}
	t := r.Total
	lines := []string{
		fmt.Sprintf("%s, last %.0f s: %s commands/s, %s/s, %s hits", scope, r.Window, quantity(t.Commands), byteSize(t.Bytes), ratioOrDash(t.HitRatio)),
		fmt.Sprintf("%s items in %s, %s evictions/s", quantity(float64(t.Items)), byteSize(float64(t.Memory)), quantity(t.Evictions)),
	}
	if r.Misses.Causes != (curve.Causes{}) {
		m := r.Misses
		lines = append(lines, fmt.Sprintf("misses: %s never stored, %s expired, %s evicted, %s deleted",
			percentage(m.NeverStored), percentage(m.Expired), percentage(m.Evicted), percentage(m.Deleted)))
	}
	lines = append(lines, r.Curve.Summary)
	for _, sentence := range absences(r) {
		lines = append(lines, "incomplete: "+sentence)
	}
	return lines
}

func keyTables(r *top.Report) []topTable {
	largest := topTable{head: []string{"LARGEST KEYS", "VALUE"}}
	for _, l := range r.Largest {
		largest.add(l.Key, byteSize(float64(l.Size)))
	}
	return []topTable{hottestByCommands(r), hottest("HOTTEST KEYS BY BYTES", r.HottestByBytes), largest}
}

func hottestByCommands(r *top.Report) topTable { return hottest("HOTTEST KEYS", r.HottestByCommands) }

func hottest(title string, keys []top.Key) topTable {
	t := topTable{head: []string{title, "SHARE", "CMDS/S", "BYTES/S", "HITS", "VALUE"}}
	for _, k := range keys {
		t.add(k.Key, percentage(k.Share), quantity(k.Commands), byteSize(k.Bytes), ratioOrDash(k.HitRatio), byteSize(float64(k.Size)))
	}
	return t
}

func prefixTable(r *top.Report) topTable {
	t := topTable{head: []string{"PREFIXES", "SHARE", "MEMORY", "ITEMS", "CMDS/S", "HITS", "EVICT/S", "TTL", "UNREAD"}}
	for _, p := range r.Prefixes {
		memory, items, ttl, unread := "-", "-", "-", "-" // the sample has none of its items
		if p.Items > 0 {
			memory, items = byteSize(float64(p.Memory)), quantity(float64(p.Items))
			ttl, unread = ttlOf(&p), percentage(p.NeverReadShare)
		}
		t.add(cmp.Or(p.Prefix, "(other)"), percentage(p.MemoryShare), memory, items,
			quantity(p.Commands), ratioOrDash(p.HitRatio), quantity(p.Evictions), ttl, unread)
	}
	return t
}

// ttlOf returns the median TTL, with a + if some items have none.
func ttlOf(p *top.Prefix) string {
	switch {
	case p.MedianTTL == nil:
		return "none"
	case p.NoTTLShare >= 0.01:
		return lifetime(*p.MedianTTL) + "+"
	}
	return lifetime(*p.MedianTTL)
}

func clientTable(r *top.Report) topTable {
	t := topTable{head: []string{"CLIENTS", "SHARE", "CMDS/S", "BYTES/S", "HITS", "USER"}, textLast: true}
	for _, c := range r.Clients {
		t.add(c.Address, percentage(c.Share), quantity(c.Commands), byteSize(c.Bytes), ratioOrDash(c.HitRatio), cmp.Or(c.User, "-"))
	}
	return t
}

func slowTable(r *top.Report) topTable {
	t := topTable{head: []string{"SLOWEST COMMANDS", "TOOK", "AT", "CLIENT", "TIME SPENT IN"}, textLast: true}
	for _, s := range r.Slowest {
		command := s.Command + " " + s.Key
		if s.Commands > 1 {
			command += fmt.Sprintf(" (+%d)", s.Commands-1)
		}
		var phases []string
		for _, p := range slices.SortedFunc(slices.Values(s.Phases), func(a, b top.Phase) int { return cmp.Compare(b.Seconds, a.Seconds) }) {
			if share := p.Seconds / s.Seconds; share >= 0.01 {
				phases = append(phases, p.Name+" "+percentage(share))
			}
		}
		t.add(command, latency(s.Seconds), s.Controller, s.Client, strings.Join(phases, ", "))
	}
	return t
}

// memoryTables returns the table with the cluster's miss ratio curve, and tables for the keyspaces if there are any.
func memoryTables(r *top.Report) []topTable {
	const barWidth = 40
	c := r.Curve
	whole := topTable{head: []string{strings.ToUpper(string(c.Resource)) + " LIMIT", "EACH", "GETS MISS", ""}, textLast: true}
	for _, p := range c.Points {
		var bar string
		if most := c.Points[0].MissRatio; most > 0 {
			bar = strings.Repeat("#", int(min(max(p.MissRatio/most, 0), 1)*barWidth+0.5))
		}
		whole.add(factorName(p.Factor), byteSize(float64(p.Bytes)), finePercentage(p.MissRatio), bar)
	}
	if len(r.Keyspaces) == 0 {
		return []topTable{whole}
	}
	curves := topTable{head: []string{"GETS MISS BY KEYSPACE", "LIMIT", "1/4x", "1/2x", "now", "2x", "4x"}}
	causes := topTable{head: []string{"MISSES BY KEYSPACE", "MISSES/S", "NEVER STORED", "EXPIRED", "EVICTED", "DELETED"}}
	advice := topTable{head: []string{"KEYSPACES", "WOULD MORE MEMORY HELP?"}, textLast: true}
	for _, k := range r.Keyspaces {
		name, m := cmp.Or(k.Keyspace, "(default)"), k.Misses
		row := []string{name, byteSize(float64(k.Curve.Limit)), "-", "-", "-", "-", "-"}
		for i, p := range k.Curve.Points[:min(len(k.Curve.Points), len(row)-2)] {
			row[2+i] = finePercentage(p.MissRatio)
		}
		curves.add(row...)
		causes.add(name, quantity(m.Rate), percentage(m.NeverStored), percentage(m.Expired), percentage(m.Evicted), percentage(m.Deleted))
		advice.add(name, k.Curve.Summary)
	}
	return []topTable{whole, advice, curves, causes}
}

func factorName(factor float64) string {
	switch {
	case factor == 1:
		return "now"
	case factor < 1:
		return "1/" + strconv.FormatFloat(1/factor, 'g', 3, 64) + "x"
	}
	return strconv.FormatFloat(factor, 'g', 3, 64) + "x"
}
