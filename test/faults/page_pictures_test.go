package faults

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
	"github.com/chromedp/chromedp"

	"github.com/attunekv/attune/test/attunetest"
)

// screenshots is the directory that the tests of the page put pictures into, for which
// they run for some minutes: make screenshots. Empty: they take none, and are quick.
var screenshots = os.Getenv("ATTUNE_SCREENSHOTS")

// TestPageOfAShop takes the pictures of a cluster with shards and keyspaces under load.
func TestPageOfAShop(t *testing.T) {
	if screenshots == "" {
		t.Skip("there is nothing to be found wrong by it: it takes pictures, for make screenshots")
	}
	b := newBrowser(t)
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{Nodes: 4, Level: eventual, Args: []string{
		"--shards", "16", "--replicas", "2", "--keyspaces", "session: level=linearizable shards=4 replicas=3",
	}})
	load(t, c.Nodes)
	b.open(c.Nodes[0].Admin)
	b.says("#answer-key", "config:flags")
	b.says("#figure-hops", "%")
	b.picture("page.png", desktopWidth, 772)
	b.picture("page-phone.png", phoneWidth, 800)
	b.prefers("dark")
	b.resize(desktopWidth, 1030)
	b.does(`document.getElementById('h-keys').scrollIntoView()`)
	b.picture("page-dark.png", desktopWidth, 1030)
	b.prefers("light")

	c.Nodes[2].Kill()
	b.shows(state("n3", "failed"))
	time.Sleep(15 * time.Second)
	b.does(`document.getElementById('h-shards').scrollIntoView()`)
	b.picture("page-shards.png", desktopWidth, 606)
	b.does(`scrollTo(0, 0)`)
	b.picture("page-dead.png", desktopWidth, 836)
	b.clean()
}

// picture writes to a file what the page looks like in a window of that size.
func (b *browser) picture(name string, width, height int64) {
	b.t.Helper()
	b.resize(width, height)
	raw, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err != nil {
		b.t.Fatal(err)
	}
	img, err := png.Decode(bytes.NewReader(raw))
	if err != nil {
		b.t.Fatal(err)
	}
	var small bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&small, palette(img)); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(screenshots, name), small.Bytes(), 0o644); err != nil {
		b.t.Fatal(err)
	}
	b.t.Logf("%s: %d bytes", name, small.Len())
}

// load has the clients of a shop use each controller until the test ends, and returns when the charts have something to show.
// One key has 30 % of the gets, and the pages need more memory than there is.
func load(t *testing.T, nodes []*attunetest.Controller) {
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		clients.Wait()
	})
	kinds := []struct {
		percent    int // of the gets
		format     string
		keys, size int
		ttl        int32
	}{
		{30, "page:/product/%d", 6000, 60000, 3600},
		{25, "user:%d:profile", 5000, 4000, 0},
		{10, "session:%d", 3000, 300, 60},
		{5, "search:%d", 100000, 8000, 300},
	}
	for i, n := range nodes {
		c := memcache.New(n.Listen)
		c.Timeout = 2 * time.Second
		random := rand.New(rand.NewPCG(uint64(i), 0))
		next := func() *memcache.Item {
			draw := random.IntN(100)
			for _, k := range kinds {
				draw -= k.percent
				if draw < 0 {
					id := rand.NewZipf(random, 1.05, 20, uint64(k.keys)).Uint64()
					return &memcache.Item{Key: fmt.Sprintf(k.format, id), Value: make([]byte, k.size/2+int(id*7919)%k.size), Expiration: k.ttl}
				}
			}
			return &memcache.Item{Key: "config:flags", Value: make([]byte, 400)}
		}
		clients.Go(func() {
			defer c.Close()
			for ticks := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-ticks {
				item := next()
				if _, err := c.Get(item.Key); err == memcache.ErrCacheMiss {
					_ = c.Set(item) // it fails once its controller is dead
				}
			}
		})
	}
	time.Sleep(145 * time.Second)
}

// palette is img in 256 of its own colours: a page has few, and a picture of it a
// quarter of the bytes.
func palette(img image.Image) image.Image {
	bounds := img.Bounds()
	often := make(map[color.Color]int)
	for y := bounds.Min.Y; y < bounds.Max.Y; y++ {
		for x := bounds.Min.X; x < bounds.Max.X; x++ {
			often[img.At(x, y)]++
		}
	}
	colours := slices.SortedFunc(maps.Keys(often), func(a, b color.Color) int { return cmp.Compare(often[b], often[a]) })
	flat := image.NewPaletted(bounds, colours[:min(len(colours), 256)])
	draw.Draw(flat, bounds, img, bounds.Min, draw.Src)
	return flat
}
