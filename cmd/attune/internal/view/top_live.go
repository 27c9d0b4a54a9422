package view

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/attunekv/attune/controller/top"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// ANSI escape sequences for terminals.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l" // the alternate screen, without cursor and line wrap
	leaveScreen = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	cursorHome  = "\x1b[H"
	eraseLine   = "\x1b[2K"
	bold        = "\x1b[1m"
	inverse     = "\x1b[7m"
	plainStyle  = "\x1b[m"
)

// topPages are the pages of the live view.
var topPages = []struct {
	name   string
	tables func(*top.Report) []topTable
}{
	{"overview", func(r *top.Report) []topTable { return []topTable{hottestByCommands(r), prefixTable(r)} }},
	{"keys", keyTables},
	{"prefixes", func(r *top.Report) []topTable { return []topTable{prefixTable(r)} }},
	{"clients", func(r *top.Report) []topTable { return []topTable{clientTable(r)} }},
	{"slowest", func(r *top.Report) []topTable { return []topTable{slowTable(r)} }},
	{"memory", memoryTables},
}

// topScreen is the state of the live view.
type topScreen struct {
	of     string
	report *top.Report
	failed error // error of the last request; if set, report is from an earlier request
	page   int
}

// live shows reports on a terminal until the user quits. If the first request fails, live returns the error;
// later failures are shown on the screen.
func (s *topSource) live(ctx context.Context, in, out *os.File, every time.Duration) error {
	first, _, err := s.fetch(ctx, top.MaxRows)
	if err != nil {
		return err
	}
	before, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return fmt.Errorf("terminal: %w; use --once", err)
	}
	defer term.Restore(int(in.Fd()), before)
	fmt.Fprint(out, enterScreen)
	defer fmt.Fprint(out, leaveScreen)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changes := make(chan func(*topScreen))
	change := func(fn func(*topScreen)) {
		select {
		case changes <- fn:
		case <-ctx.Done():
		}
	}
	go s.poll(ctx, every, change)
	go func() {
		defer cancel()
		readKeys(in, change)
	}()

	screen, shown := topScreen{of: s.of, report: first}, ""
	resized := time.Tick(200 * time.Millisecond) // poll the size: not all systems signal a resize
	for {
		width, height, err := term.GetSize(int(out.Fd()))
		if err != nil || width == 0 || height == 0 {
			width, height = 80, 24
		}
		if text := strings.Join(screen.lines(width, height), "\r\n"+eraseLine); text != shown {
			shown = text
			if _, err := fmt.Fprint(out, cursorHome, eraseLine, text); err != nil {
				return err
			}
		}
		select {
		case fn := <-changes:
			fn(&screen)
		case <-resized:
		case <-ctx.Done():
			return nil
		}
	}
}

// poll requests reports until ctx ends.
func (s *topSource) poll(ctx context.Context, every time.Duration, change func(func(*topScreen))) {
	for {
		if !sleep.For(ctx, every) {
			return
		}
		r, _, err := s.fetch(ctx, top.MaxRows)
		change(func(screen *topScreen) {
			screen.failed = err
			if err == nil {
				screen.report = r
			}
		})
	}
}

// readKeys turns key presses into changes of the screen, and returns when a key quits the view.
func readKeys(in io.Reader, change func(func(*topScreen))) {
	const ctrlC, ctrlD = 3, 4
	turn := func(by int) { change(func(s *topScreen) { s.page = (s.page + by + len(topPages)) % len(topPages) }) }
	var buf [16]byte
	for {
		n, err := in.Read(buf[:])
		if err != nil {
			return
		}
		switch keys := string(buf[:n]); {
		case keys == "\x1b[C":
			turn(1)
		case keys == "\x1b[D" || keys == "\x1b[Z":
			turn(-1)
		case strings.HasPrefix(keys, "\x1b"): // ignore other escape sequences, whose digits are not key presses
		default:
			for _, key := range keys {
				switch page := int(key - '1'); {
				case key == 'q' || key == ctrlC || key == ctrlD:
					return
				case key == '\t':
					turn(1)
				case page >= 0 && page < len(topPages):
					change(func(s *topScreen) { s.page = page })
				}
			}
		}
	}
}

// lines returns exactly height lines of at most width columns.
func (s *topScreen) lines(width, height int) []string {
	var lines []string
	if s.failed != nil {
		lines = append(lines, inverse+fit("not current: "+s.failed.Error(), width)+plainStyle)
	}
	for _, line := range topSummary(s.report, s.of) {
		lines = append(lines, wrap(line, width)...)
	}
	tables := topPages[s.page].tables(s.report)
	const besidesRows = 2 // an empty line, and the head
	shareRows(tables, height-len(lines)-1-besidesRows*len(tables))
	for _, t := range tables {
		text := t.lines(width)
		lines = append(lines, "", bold+text[0]+plainStyle)
		lines = append(lines, text[1:]...)
	}
	for len(lines) < height {
		lines = append(lines, "")
	}
	return append(lines[:height-1], s.menu(width))
}

// shareRows shortens the longest tables until all tables together have at most rows rows. So short tables leave
// more space for the others.
func shareRows(tables []topTable, rows int) {
	for {
		longest, all := &tables[0], 0
		for i := range tables {
			all += max(len(tables[i].rows), 1)
			if len(tables[i].rows) >= len(longest.rows) {
				longest = &tables[i]
			}
		}
		if all <= rows || len(longest.rows) <= 1 {
			return
		}
		longest.rows = longest.rows[:len(longest.rows)-1]
	}
}

func (s *topScreen) menu(width int) string {
	var menu strings.Builder
	for i, page := range topPages {
		fmt.Fprintf(&menu, " %d %s ", i+1, page.name)
	}
	current := fmt.Sprintf(" %d %s ", s.page+1, topPages[s.page].name)
	return strings.Replace(fit(menu.String()+" q quit", width), current, inverse+current+plainStyle, 1)
}

// wrap breaks a text at blanks into lines of at most width columns.
func wrap(text string, width int) (lines []string) {
	line := ""
	for word := range strings.SplitSeq(text, " ") {
		switch {
		case line == "":
			line = word
		case columns(line)+1+columns(word) <= width:
			line += " " + word
		default:
			lines, line = append(lines, fit(line, width)), "  "+word
		}
	}
	return append(lines, fit(line, width))
}
