package admin

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/tests/attunetest"
)

func TestWebFiles(t *testing.T) {
	guide, err := os.ReadFile("../../docs/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	a, _ := start(t, consistency.Eventual)
	url := serve(t, a)
	for path, kind := range map[string]string{
		"/": "text/html", "/web/page.js": "text/javascript", "/web/charts.js": "text/javascript",
		"/web/page.css": "text/css", "/web/icon.svg": "image/svg+xml",
	} {
		resp, body := get(t, url+path)
		if resp.StatusCode != 200 || !strings.HasPrefix(resp.Header.Get("Content-Type"), kind) || len(body) < 100 {
			t.Errorf("GET %s: %s, %s, %d bytes", path, resp.Status, resp.Header.Get("Content-Type"), len(body))
		}
		if policy := resp.Header.Get("Content-Security-Policy"); policy != webPolicy || strings.Contains(policy, "unsafe") {
			t.Errorf("GET %s: policy %q", path, policy)
		}
		body = strings.ReplaceAll(body, "https://github.com/attunekv/attune/blob/HEAD/docs/operations.md#alert-", "") // a link
		for _, help := range regexp.MustCompile(`help: "([^"]+)"`).FindAllStringSubmatch(body, -1) {
			if !strings.Contains(string(guide), "### alert-"+help[1]+"\n") {
				t.Errorf("%s links to alert-%s, which the guide does not have", path, help[1])
			}
		}
		// Nothing comes from elsewhere, and nothing is written as markup.
		for _, not := range []string{"https://", "//cdn", "innerHTML", "insertAdjacentHTML", "document.write", "style=", "onclick="} {
			if strings.Contains(body, not) {
				t.Errorf("%s has %s", path, not)
			}
		}
	}
	for _, path := range []string{"/web/", "/web/index.html", "/web", "/index.html", "/web/../web.go"} {
		if resp, _ := get(t, url+path); resp.StatusCode != 404 {
			t.Errorf("GET %s: %s", path, resp.Status)
		}
	}
}

// A view is compressed to a fraction of its size, for clients that accept that.
func TestViewsAreCompressed(t *testing.T) {
	a, _ := start(t, consistency.Eventual)
	url := serve(t, a)
	for i := range maxSamples { // a page that has been up for long
		at := time.Unix(int64(1_795_288_800+5*i), 0)
		f := figuresOf(&counted{at: at}, &counted{at: at.Add(5 * time.Second)})
		f[figureReads], f[figureReadP50] = figure(1000+i*i%97), figure(i%13)
		a.samples.add(at, f, nil)
		a.o.Events.add(Event{Time: at, Level: "info", Text: fmt.Sprint("raft state changed; term ", i)})
	}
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
	for header, want := range map[string]bool{"": false, "gzip": true, "br , gzip": true, "gzip; q=0": false, "gzip;q=0.0": false, "gzip;q=1.0": true, "gzip;q=0.01": true, "x-gzip": false} {
		if got := acceptsGzip(header); got != want {
			t.Errorf("%q: %v", header, got)
		}
	}
}

// Whatever is at the admin address of a member, the page gets a reason, in time.
func TestAskingMembers(t *testing.T) {
	hang := make(chan struct{})
	page := http.NewServeMux()
	page.HandleFunc("/api/node", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"name":"n2","samples":{"reads":[null,1.5]}}`)
	})
	elsewhere := httptest.NewServer(page)
	defer elsewhere.Close()
	serve := func(f http.HandlerFunc) string {
		s := httptest.NewServer(f)
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	a, _ := start(t, consistency.Eventual)
	p := newPeerViews(a)
	defer p.close()
	for name, c := range map[string]struct{ admin, want string }{
		"answers":       {elsewhere.Listener.Addr().String(), ""},
		"another one":   {serve(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"name":"n1"}`) }), `there is "n1", not "n2"`},
		"no controller": {serve(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<html>") }), "does not respond like a controller"},
		"odd":           {serve(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"name":"n2","events":7}`) }), "does not respond like a controller"},
		"older":         {serve(http.NotFound), "404 Not Found"},
		"leads away": {serve(func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, elsewhere.URL+"/api/node", http.StatusFound)
		}), "302 Found"},
		"without end":    {serve(func(w http.ResponseWriter, _ *http.Request) { io.Copy(w, endless{}) }), "does not respond like a controller"},
		"hangs":          {serve(func(_ http.ResponseWriter, r *http.Request) { <-hang }), "did not answer within 1s"},
		"refuses":        {attunetest.FreeAddr(t), "connection refused"},
		"none":           {"", "no admin address"},
		"a unix socket":  {"unix:/run/attune.sock", "unix socket"},
		"no address":     {"nonsense", "missing port"},
		"no port at all": {"127.0.0.1:99999", "invalid port"},
	} {
		t.Run(name, func(t *testing.T) {
			timeout := attunetest.Patience
			if name == "hangs" {
				timeout = peerTimeout
			}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			v, err := p.ask(ctx, cluster.Member{Name: "n2", Admin: c.admin, Peer: "127.0.0.1:1"})
			switch {
			case c.want == "" && (err != nil || v.Name != "n2" || !slices.Equal(v.Samples["reads"], []figure{none, 1.5})):
				t.Errorf("%+v, %v", v, err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("%v, want %s", err, c.want)
			}
		})
	}
	close(hang)
}

func TestAdminOf(t *testing.T) {
	for admin, reached := range map[string]bool{"10.0.0.2:9090": true, "host.example:1": true, "": false, "unix:/run/a.sock": false} {
		if got, err := adminOf(cluster.Member{Admin: admin}); (err == nil) != reached || (reached && got != admin) {
			t.Errorf("%s: %s, %v", admin, got, err)
		}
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

func FuzzParseView(f *testing.F) {
	f.Add([]byte(`{"name":"n2","samples":{"reads":[null,1.5]},"events":[{"time":"2026-01-31T12:00:00Z","level":"warn","text":"x","times":2}]}`))
	f.Add([]byte(`{"name":"n2","ordered":{"leader":"n1"},"disks":[{"free":1}],"stores":[{"p50":1e3}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		v, err := parseView(body, "there", "n2")
		if err != nil {
			return
		}
		again, err := parseView(encode(v), "there", "n2")
		if err != nil || again.Name != "n2" || len(again.Events) != len(v.Events) || len(again.Samples) != len(v.Samples) {
			t.Errorf("%+v came back as %+v, %v", v, again, err)
		}
	})
}

// endless is spaces.
type endless struct{}

func (endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = ' '
	}
	return len(b), nil
}
