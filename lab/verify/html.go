package verify

import (
	"bytes"
	_ "embed"
	"fmt"
	"html"
	"io"
	"time"
)

//go:embed page.css
var style string

// page is an HTML document that is being written. It replaces html/template, which would enlarge every controller:
// see docs/design/server.md#the-executable.
type page struct{ bytes.Buffer }

// write appends markup, in which each %s stands for a value. The values are escaped, so they may be text or part of a
// quoted attribute, but not of a URL, a style or a script.
func (p *page) write(markup string, values ...any) {
	escaped := make([]any, len(values))
	for i, v := range values {
		escaped[i] = html.EscapeString(fmt.Sprint(v))
	}
	fmt.Fprintf(p, markup, escaped...)
}

// line is like write, and ends the line.
func (p *page) line(markup string, values ...any) { p.write(markup+"\n", values...) }

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// HTML writes the report as a self-contained page.
func (rep *Report) HTML(w io.Writer) error {
	var p page
	p.line(`<!DOCTYPE html>`)
	p.line(`<html lang="en"><head><meta charset="utf-8">`)
	p.line(`<meta name="viewport" content="width=device-width, initial-scale=1">`)
	p.line(`<title>attune verify: %s</title>`, rep.Summary())
	p.WriteString("<style>\n" + style + "</style>\n")
	p.line(`</head><body>`)
	p.summary(rep)
	p.chart(rep.chart())
	p.faults(rep.Faults)
	p.workloads(rep.Workloads)
	for _, wl := range rep.Workloads {
		for _, c := range wl.Checks {
			if c.Verdict != Held {
				p.story(drawStory(wl.Title(), c))
			}
		}
	}
	p.line(`</body></html>`)
	_, err := p.WriteTo(w)
	return err
}

func (p *page) summary(rep *Report) {
	p.line(`<h1 class="%s">%s: %s</h1>`, rep.Verdict, rep.Level, rep.Verdict)
	p.write(`<p class="facts">%s UTC, %s, seed %s`, rep.Began.UTC().Format(time.DateTime), seconds(rep.Took), rep.Seed)
	if rep.Store != "" {
		p.write(`, store %s`, rep.Store)
	}
	p.write(`. %s of %s commands were answered by`, rep.Total.Answered, rep.Total.Commands)
	for _, c := range rep.Controllers {
		p.write(` %s (%s)`, c.Name, c.Addr)
	}
	p.line(`.</p>`)
	for _, note := range rep.Notes {
		p.line(`<p>%s</p>`, note)
	}
	for _, problem := range rep.Problems {
		p.line(`<pre class="violated">%s</pre>`, problem)
	}
}

func (p *page) chart(c chart) {
	p.line(`<h2>By time</h2>`)
	p.line(`<figure><figcaption>Above: answers a second, up to %s; red are commands that were never answered.`, c.MostAnswers)
	p.line(`Below: latency, half and 99 %% of answers, from 0.1 ms to %s, logarithmic.`, c.MostLatency)
	p.line(`The bands are faults. All of it is %s s.</figcaption>`, c.Seconds)
	p.line(`<svg class="time" viewBox="0 0 %s 300" preserveAspectRatio="none" role="img" aria-label="answers, latency and faults by time">`, width)
	for _, b := range c.Bands {
		p.line(`<rect class="band" x="%s" y="0" width="%s" height="300"><title>%s</title></rect>`, b.X, b.W, b.What)
	}
	for _, y := range []int{150, 300} {
		p.line(`<line class="axis" x1="0" y1="%s" x2="%s" y2="%s"/>`, y, width, y)
	}
	for _, b := range c.Lost {
		p.line(`<rect class="lost" x="%s" y="%s" width="%s" height="%s"/>`, b.X, b.Y, b.W, b.H)
	}
	p.line(`<polyline class="answered" points="%s"/>`, c.Answered)
	p.line(`<polyline class="p50" points="%s"/><polyline class="p99" points="%s"/>`, c.P50, c.P99)
	p.line(`</svg></figure>`)
}

func (p *page) faults(faults []Fault) {
	if len(faults) == 0 {
		return
	}
	p.line(`<div class="wide"><table><tr><th>from</th><th>until</th><th>fault</th></tr>`)
	for _, f := range faults {
		p.line(`<tr><td class="n">%s</td><td class="n">%s</td><td>%s</td></tr>`, seconds(f.At), seconds(f.Until), f.What)
	}
	p.line(`</table></div>`)
}

func (p *page) workloads(workloads []Workload) {
	p.line(`<h2>By workload</h2>`)
	p.line(`<div class="wide"><table><tr><th>workload</th><th>commands</th><th>answered</th><th>checks</th></tr>`)
	for _, w := range workloads {
		p.write(`<tr><td>%s</td><td class="n">%s</td><td class="n">%s</td><td>`, w.Title(), w.Commands, w.Answered)
		for i, c := range w.Checks {
			if i > 0 {
				p.write(`, `)
			}
			text := c.Name
			if c.Verdict != Held {
				text += " " + string(c.Verdict)
			}
			p.write(`<span class="%s">%s</span>`, c.Verdict, text)
		}
		p.line(`</td></tr>`)
	}
	p.line(`</table></div>`)
}

func (p *page) story(s drawnStory) {
	p.line(`<h2 class="%s">%s: %s</h2>`, s.Check.Verdict, s.Workload, s.Check.Name)
	if len(s.Rows) > 0 {
		p.line(`<figure><div class="wide">`)
		p.line(`<svg class="ops" viewBox="0 0 %s %s" role="img" aria-label="the commands told of below, by client and time">`, width, s.Height)
		for _, r := range s.Rows {
			p.line(`<text x="0" y="%s">client %s at %s</text>`, r.Y, r.Client, r.Node)
			for _, b := range r.Bars {
				p.line(`<rect class="%s" x="%s" y="%s" width="%s" height="12"><title>%s</title></rect>`, b.Class, b.X, b.Y, b.W, b.What)
			}
		}
		p.line(`</svg></div><figcaption>From %s to %s;`, s.From, s.To)
		p.line(`a bar is a command from call to return, and says which where the pointer rests.</figcaption></figure>`)
	}
	p.line(`<pre>%s</pre>`, s.Check.Story)
}
