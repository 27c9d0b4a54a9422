package e2e

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
)

var (
	benchControllers = []int{3, 5, 7}
	benchShards      = []int{1, 4, 16}
	benchFigures     = [...]string{"thousand requests a second, at most", "median of get at 2,000 a second, ms", "99th percentile of that, ms"}
)

// results are the figures by controllers and shards.
type results map[[2]int][len(benchFigures)]float64

// TestBenchmark measures linearizable clusters, and draws docs/img/kubernetes.svg.
func TestBenchmark(t *testing.T) {
	all := make(results)
	for _, controllers := range benchControllers {
		for _, shards := range benchShards {
			t.Run(fmt.Sprintf("%d controllers %d shards", controllers, shards), func(t *testing.T) {
				n := newNamespace(t)
				n.install(controllers, fmt.Sprint("shards: ", shards))
				rate, _, _ := n.bench("most", "--pipeline 8")
				_, p50, p99 := n.bench("paced", "--rate 2000")
				t.Logf("%.0f requests/s, median %.0f us, 99th percentile %.0f us", rate, p50, p99)
				all[[2]int{controllers, shards}] = [...]float64{rate / 1000, p50 / 1000, p99 / 1000}
				n.run("helm uninstall cache")
			})
		}
	}
	if len(all) == len(benchControllers)*len(benchShards) {
		if err := os.WriteFile("../../../docs/img/kubernetes.svg", all.draw(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// bench runs attune bench in a pod against all controllers, and returns the best figures of twelve
// rounds, which other work on the nodes has disturbed least.
func (n namespace) bench(pod, flags string) (rate, p50, p99 float64) {
	servers := strings.Join(strings.Fields(n.run("kubectl get pods -o jsonpath={.items[*].status.podIP} "+pods)), ":11211,") + ":11211"
	n.run(fmt.Sprintf("kubectl run %s --restart Never --image-pull-policy IfNotPresent --image %s -- bench --server %s %s"+
		" --conns 21 --ratio 9:1 --keys 10000 --value-size 100 --rounds 12 --duration 500ms --warmup 100ms --output json", pod, *image, servers, flags))
	n.run("kubectl wait --for jsonpath={.status.phase}=Succeeded --timeout 2m pod/" + pod)
	var report struct {
		Targets [1]struct {
			Rounds [12]struct {
				Rate float64 `json:"ops_per_second"`
				Get  map[string]float64
			}
		}
	}
	out := n.run("kubectl logs " + pod)
	if err := json.NewDecoder(strings.NewReader(out[max(strings.IndexByte(out, '{'), 0):])).Decode(&report); err != nil {
		n.Fatalf("%v: %s", err, out)
	}
	var rates, p50s, p99s []float64
	for _, r := range report.Targets[0].Rounds {
		rates, p50s, p99s = append(rates, r.Rate), append(p50s, r.Get["p50_us"]), append(p99s, r.Get["p99_us"])
	}
	return slices.Max(rates), slices.Min(p50s), slices.Min(p99s)
}

// draw returns a bar chart for each figure, in SVG.
func (all results) draw() []byte {
	colors := []string{"#0072b2", "#e69f00", "#009e73"}
	svg := []byte(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 960 270" font-family="sans-serif" font-size="11" text-anchor="middle">` + "\n")
	add := func(format string, args ...any) { svg = fmt.Appendf(svg, format+"\n", args...) }
	add(`<rect width="960" height="270" fill="white"/>`)
	for f, title := range benchFigures {
		top := 0.0
		for _, r := range all {
			top = max(top, r[f])
		}
		add(`<text x="%d" y="20" font-size="14">%s</text>`, 320*f+160, title)
		for c, controllers := range benchControllers {
			left := 320*f + 96*c + 22
			add(`<text x="%d" y="226">%d controllers</text>`, left+42, controllers)
			for s, shards := range benchShards {
				v := all[[2]int{controllers, shards}][f]
				x, height := left+28*s, math.Round(160*v/top)
				add(`<rect x="%d" y="%g" width="26" height="%g" fill="%s"/><text x="%d" y="%g">%.3g</text>`, x, 210-height, height, colors[s], x+13, 206-height, math.Round(v*100)/100)
			}
		}
	}
	for s, shards := range benchShards {
		add(`<rect x="%d" y="245" width="12" height="12" fill="%s"/><text x="%d" y="255">shards: %d</text>`, 340+100*s, colors[s], 386+100*s, shards)
	}
	add(`</svg>`)
	return svg
}
