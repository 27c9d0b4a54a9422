package faults

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/attunekv/attune/test/attunetest"
)

// browser is a headless Chromium with one tab.
type browser struct {
	t   *testing.T
	ctx context.Context

	mu     sync.Mutex
	faults []string // what it complained of
}

func newBrowser(t *testing.T) *browser {
	t.Helper()
	path := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if found, err := exec.LookPath(name); err == nil {
			path = found
			break
		}
	}
	if path == "" {
		t.Skip("needs a browser; Debian: apt-get install chromium")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.DisableGPU, chromedp.WSURLReadTimeout(attunetest.Patience))
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox) // else it refuses
	}
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(cancel)
	b := &browser{t: t}
	b.ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(b.ctx, chromedp.EmulateViewport(desktopWidth, 900)); err != nil {
		t.Fatal(err)
	}
	if err := chromedp.Listen(b.ctx, b.hear); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Call(b.ctx, log.Enable, struct{}{}); err != nil {
		t.Fatal(err)
	}
	return b
}

// hear notes scripts that fail, and what the page's policy or the network refused.
func (b *browser) hear(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		b.faults = append(b.faults, fmt.Sprintf("exception: %+v", e.ExceptionDetails.Exception))
	case *log.EventEntryAdded:
		b.faults = append(b.faults, fmt.Sprintf("%s: %s", e.Entry.Level, e.Entry.Text))
	}
}

// clean fails the test over what the browser complained of, except for complaints that contain one of expected.
func (b *browser) clean(expected ...string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range b.faults {
		if !slices.ContainsFunc(expected, func(text string) bool { return strings.Contains(f, text) }) {
			b.t.Error("the browser says: ", f)
		}
	}
}

func (b *browser) open(admin string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, attunetest.Patience)
	defer cancel()
	if err := chromedp.Do(ctx, chromedp.Navigate("http://"+admin+"/")); err != nil {
		b.t.Fatal(err)
	}
}

// shows waits until an expression of the page is true.
func (b *browser) shows(expression string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, attunetest.Patience)
	defer cancel()
	if _, err := chromedp.Run(ctx, chromedp.Poll[bool](expression, chromedp.WithPollingInterval(100*time.Millisecond), chromedp.WithPollingTimeout(attunetest.Patience))); err != nil {
		have, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		b.clean() // the browser may know why
		b.t.Fatalf("the page does not come to %s: %v\n%s", expression, err, have)
	}
}

// text is an expression: the text of the first element that a selector matches, with plain blanks.
func text(selector string) string {
	return fmt.Sprintf(`(document.querySelector(%q)?.textContent ?? '').replace(/\s/g, ' ')`, selector)
}

// says waits until the first element that a selector matches has all of these texts.
func (b *browser) says(selector string, texts ...string) {
	b.t.Helper()
	for _, want := range texts {
		b.shows(fmt.Sprintf(`%s.includes(%q)`, text(selector), want))
	}
}

// counts waits until a selector matches n elements.
func (b *browser) counts(selector string, n int) {
	b.t.Helper()
	b.shows(fmt.Sprintf(`document.querySelectorAll(%q).length === %d`, selector, n))
}

// types gives the focus to the first element that a selector matches, and presses keys there.
func (b *browser) types(selector, keys string) {
	b.t.Helper()
	b.shows(fmt.Sprintf(`(e => { e?.focus(); return e === document.activeElement })(document.querySelector(%q))`, selector))
	if err := chromedp.Do(b.ctx, chromedp.KeyEvent(keys)); err != nil {
		b.t.Fatal(err)
	}
}

// resize sets the size of the window. One that is narrow is that of a phone.
func (b *browser) resize(width, height int64) {
	b.t.Helper()
	var options []chromedp.EmulateViewportOption
	if width <= phoneWidth {
		options = append(options, chromedp.EmulateMobile)
	}
	if err := chromedp.Do(b.ctx, chromedp.EmulateViewport(width, height, options...)); err != nil {
		b.t.Fatal(err)
	}
}

const (
	phoneWidth   = 375
	desktopWidth = 1280
)

// usable checks that the page fits a phone, and that all of its parts have names for a screen reader.
func (b *browser) usable() {
	b.t.Helper()
	b.resize(phoneWidth, 800)
	if wide := b.number(`document.documentElement.scrollWidth`); wide > phoneWidth {
		b.t.Errorf("on a phone the page is %v wide", wide)
	}
	b.resize(desktopWidth, 900)
	b.counts(`[role=img]:not([aria-label]), th:not([scope]), section:not([aria-labelledby]), table:not(:has(caption))`, 0)
	b.shows(`[...document.querySelectorAll('input:not([hidden]), select')].every((e) => e.ariaLabel || e.labels.length > 0)`)
}

// does executes a statement in the page.
func (b *browser) does(statement string) {
	b.t.Helper()
	b.number(statement + "; 0")
}

func (b *browser) number(expression string) float64 {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[float64](expression))
	if err != nil {
		b.t.Fatal(err)
	}
	return v
}

// prefers has the page in the dark, or in the light.
func (b *browser) prefers(scheme string) {
	b.t.Helper()
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	}); err != nil {
		b.t.Fatal(err)
	}
}
