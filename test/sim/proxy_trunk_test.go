package sim

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/lab/history"
)

// moveLargeValues writes and reads values of many sizes through a proxy until stop is closed. Each value names its key and its round.
func (w *world) moveLargeValues(proxy history.Target, key string, stop <-chan struct{}) {
	p := w.pipelineTo(proxy)
	for round := 0; ; round++ {
		select {
		case <-stop:
			return
		case <-time.After(200 * time.Millisecond):
		}
		value := strings.Repeat(fmt.Sprintf("%s-%d ", key, round), []int{1, 1000, 30_000, 10, 4000}[round%5])
		item := fmt.Sprintf("%d\r\n%s\r\n", len(value), value)
		if err := p.ask("set "+key+" 0 0 "+item+"get "+key+"\r\n", "STORED\r\nVALUE "+key+" 0 "+item+"END\r\n"); err != nil {
			w.t.Errorf("%s, round %d: %v", key, round, err)
			return
		}
	}
}

// The other clients of each proxy share its trunk with one that moves large values, and one that does not read.
func TestSimTrunkKeepsItsClientsApart(t *testing.T) {
	for name, fault := range map[string]func(w *world) (mend func()){
		"lost packets": func(w *world) func() {
			w.net.SetQuality(time.Millisecond, 0.01)
			return w.heal
		},
		"broken trunks": func(w *world) func() {
			for range 4 {
				w.net.Reset(clientIP, w.leader(w.machines...).ip)
				time.Sleep(time.Second + w.between(0, 100*time.Millisecond))
			}
			return w.heal
		},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], shape{controllers: 3, tune: withShop(t)}, func(w *world) {
				proxies := w.startProxies()
				large := strings.Repeat("v", 500_000)
				w.must(w.put(w.n(1), "large", large))
				var moving sync.WaitGroup
				var stalled []*pipeline
				stop := make(chan struct{})
				for i, proxy := range proxies {
					stalled = append(stalled, w.pipelineTo(proxy))
					_, err := io.WriteString(stalled[i], strings.Repeat("get large\r\n", 4))
					w.must(err)
					moving.Go(func() { w.moveLargeValues(proxy, fmt.Sprint("moved", i), stop) })
				}
				shops := w.startProxiesTo(shopPort, client.Access{User: "shop", Password: "secret"})
				w.hideFaultBehind(proxies, shops, func() func() { return fault(w) })
				close(stop)
				moving.Wait()
				for _, p := range stalled {
					w.must(p.ask("", strings.Repeat("VALUE large 0 500000\r\n"+large+"\r\nEND\r\n", 4)))
				}
			})
		})
	}
}
