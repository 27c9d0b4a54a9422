package admin

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/status"
)

// A view is compressed to a fraction of its size, for clients that accept that.
func TestViewsAreCompressed(t *testing.T) {
	a, f := start(t, consistency.Eventual)
	var ring telemetry.Samples
	for i := range 180 { // a page that has been up for long
		at := time.Unix(int64(1_795_288_800+5*i), 0)
		ring.Add(at, telemetry.Sample{telemetry.Reads: status.Figure(1000 + i*i%97), telemetry.ReadP50: status.Figure(i % 13)})
		f.history.Events = append(f.history.Events, status.Event{Time: at, Text: fmt.Sprint("raft state changed; term ", i)})
	}
	f.history.SampledAt, f.history.Samples = ring.Columns()
	url := serve(t, a)
	for _, path := range []string{"/api/node", "/api/cluster"} {
		size := func(accepts string) (int, []byte) {
			req, err := http.NewRequest(http.MethodGet, url+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Close = true
			req.Header.Set("Accept-Encoding", accepts) // set here, so the transport does not decompress it
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			raw, err := io.ReadAll(resp.Body)
			if err != nil {
				t.Fatal(err)
			}
			body := raw
			if resp.Header.Get("Content-Encoding") == "gzip" {
				r, err := gzip.NewReader(bytes.NewReader(raw))
				if err != nil {
					t.Fatal(err)
				}
				body, err = io.ReadAll(r)
				if err != nil {
					t.Fatal(err)
				}
			}
			return len(raw), body
		}
		plain, _ := size("gzip;q=0, br")
		packed, body := size("br, gzip;q=0.8")
		if !json.Valid(body) || packed > plain/4 {
			t.Errorf("%s: %d bytes, compressed %d", path, plain, packed)
		}
		t.Logf("%s: %d bytes, compressed %d", path, plain, packed)
	}
}

// Many viewers cost as much as one.
func TestClusterViewIsShared(t *testing.T) {
	a, _ := start(t, consistency.Eventual)
	p := newPeerViews(a)
	defer p.close()
	first := p.view()
	if second := p.view(); &first[0] != &second[0] {
		t.Error("made anew at once")
	}
	p.made = p.made.Add(-2 * viewAge)
	if third := p.view(); &first[0] == &third[0] {
		t.Error("shown again when it was old")
	}
}
