package faults

import (
	"fmt"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/test/attunetest"
)

// state is an expression: the controller of that name is shown so.
func state(name, word string) string {
	return fmt.Sprintf(`document.querySelector('#controllers tr[data-node="%s"]')?.dataset.state === %q`, name, word)
}

// The page shows live and failed members, in the light and the dark theme and on a phone, without
// errors in the browser.
func TestPage(t *testing.T) {
	beside(t)
	b := newBrowser(t)
	level := pick(linearizable, eventual)
	stores := level == eventual
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{Level: level, Memcached: stores, Durable: stores})
	b.open(c.Nodes[0].Admin)
	b.shows(`document.querySelectorAll('#controllers tbody tr').length === 3`)
	for _, n := range c.Nodes {
		b.shows(state(n.Name, "ready"))
	}
	b.says("#status", "✓ All data is served", "All 3 controllers are ready.", "✓ Each key has 3 copies", "✓ Nothing to repair")
	b.shows(`document.querySelectorAll('#map circle').length === 3 && document.querySelectorAll('#map .link:not(.cut)').length === 3`)
	if level == linearizable {
		b.shows(`[...document.querySelectorAll('#controllers tbody tr')].filter((r) => r.cells[2].textContent === 'leader').length === 1`)
	}
	// The first samples are there after five seconds.
	b.shows(`document.querySelector('#chart-memory path').getAttribute('d') !== ''`)
	b.says("#chart-memory", "limit 64 MiB")
	b.types("#lines", "E") // Each controller
	b.counts("#chart-reads path", 3)
	b.does(`document.getElementById('older').click()`)
	b.says("#events", "serving; consistency "+level)
	if stores {
		b.shows(`[...document.querySelectorAll('#stores tbody tr')].filter((r) => r.cells[2].textContent === '✓\u00a0up').length === 3`)
		b.shows(`document.querySelectorAll('#disks li').length === 3`)
		c.Nodes[1].Memcached.Kill()
		client := memcache.New(c.Nodes[1].Listen)
		defer client.Close()
		for i := range 10 {
			_ = client.Set(&memcache.Item{Key: fmt.Sprint("lost", i), Value: []byte("v")})
		}
		b.shows(`[...document.querySelectorAll('#stores tbody tr')].filter((r) => r.cells[2].textContent === '✕\u00a0down').length === 1`)
		c.Nodes[1].Memcached.Start()
		b.shows(`[...document.querySelectorAll('#stores tbody tr')].filter((r) => r.cells[2].textContent === '✓\u00a0up').length === 3`)
	}

	light := b.number(`parseInt(getComputedStyle(document.body).backgroundColor.slice(4))`)
	b.prefers("dark")
	if dark := b.number(`parseInt(getComputedStyle(document.body).backgroundColor.slice(4))`); dark >= light {
		t.Errorf("the page is no darker in the dark: %v, %v in the light", dark, light)
	}
	b.prefers("light")
	b.usable()

	c.Nodes[2].Kill()
	b.shows(state("n3", "failed"))
	b.shows(state("n2", "ready"))
	b.says("#status", "✓ All data is served", "n3: failed", "! Each key has 2 of 3 copies", "! When n3 is back")
	b.says("#events", "a controller stopped responding; name n3")
	b.shows(`document.querySelector('#chart-reads line.event') !== null`)
	b.shows(`document.getElementById('legend').textContent.includes('n3 (failed)')`)
	b.shows(`/ for \d+\s(s|min): .*What to do$/.test(document.querySelector('#controllers tr[data-node="n3"]').cells[1].textContent)`)
	b.shows(`(() => {
		const chart = document.querySelector('#chart-reads .area'), box = chart.getBoundingClientRect();
		chart.dispatchEvent(new PointerEvent('pointermove', { bubbles: true, clientX: box.right - 5, clientY: box.top + 9 }));
		return /n1 \d/.test(document.querySelector('#chart-reads .reading')?.textContent);
	})()`)
	b.clean()

	// The controller that was asked ends: the page says that what it shows is old.
	c.Nodes[0].Kill()
	b.shows(`document.body.classList.contains('stale') && document.getElementById('summary').textContent.includes('does not answer')`)
}
