package sim

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/controller"
)

// The lists exceed what one request may extend, so the pipeline takes several. Each append must be executed once.
func TestSimPipelineAppendsToLargeLists(t *testing.T) {
	const listBytes = 5 << 20
	lists := keys("list", 8)
	tune := func(c *controller.Config) { c.MaxItemSize = 2 * listBytes }
	for name, s := range map[string]shape{
		"one shard": {controllers: 3, tune: tune},
		"shards":    {controllers: 4, shards: 4, replicas: 2, tune: tune},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				var appends strings.Builder
				for _, key := range lists {
					w.say(w.n(1), fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, listBytes, strings.Repeat("v", listBytes)), "STORED\r\n")
					fmt.Fprintf(&appends, "append %s 0 0 1\r\nx\r\n", key)
				}
				p := w.pipeline(w.n(1))
				defer p.Close()
				w.must(p.ask(appends.String(), strings.Repeat("STORED\r\n", len(lists))))
				for _, key := range lists {
					w.must(p.ask("mg "+key+" s\r\n", fmt.Sprintf("HD s%d\r\n", listBytes+1)))
				}
			})
		})
	}
}
