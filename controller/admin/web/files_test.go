package web

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestWebFiles(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/reference/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	HandleFiles(mux)
	get := func(path string) (*http.Response, string) {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w.Result(), w.Body.String()
	}
	kinds := map[string]string{"/": "text/html", "/web/page.css": "text/css", "/web/icon.svg": "image/svg+xml"}
	scripts, err := fs.Glob(static, "static/*.js")
	if err != nil || len(scripts) == 0 {
		t.Fatal(scripts, err)
	}
	for _, script := range scripts {
		kinds["/web"+strings.TrimPrefix(script, "static")] = "text/javascript"
	}
	for path, kind := range kinds {
		resp, body := get(path)
		if resp.StatusCode != 200 || !strings.HasPrefix(resp.Header.Get("Content-Type"), kind) || len(body) < 100 {
			t.Errorf("GET %s: %s, %s, %d bytes", path, resp.Status, resp.Header.Get("Content-Type"), len(body))
		}
		if got := resp.Header.Get("Content-Security-Policy"); got != policy || strings.Contains(got, "unsafe") {
			t.Errorf("GET %s: policy %q", path, got)
		}
		body = strings.ReplaceAll(body, "https://github.com/attunekv/attune/blob/HEAD/docs/reference/alerts.md#alert-", "") // a link
		for _, help := range regexp.MustCompile(`help: "([^"]+)"`).FindAllStringSubmatch(body, -1) {
			if !strings.Contains(string(guide), "## alert-"+help[1]+"\n") {
				t.Errorf("%s links to alert-%s, which the guide does not have", path, help[1])
			}
		}
		// Nothing comes from elsewhere, nothing is written as markup, and the token is stored nowhere.
		for _, not := range []string{"https://", "//cdn", "innerHTML", "insertAdjacentHTML", "document.write", "style=", "onclick=", "localStorage", "sessionStorage", "document.cookie"} {
			if strings.Contains(body, not) {
				t.Errorf("%s has %s", path, not)
			}
		}
	}
	for _, path := range []string{"/web/", "/web/index.html", "/web", "/index.html", "/web/files.go"} {
		if resp, _ := get(path); resp.StatusCode != 404 {
			t.Errorf("GET %s: %s", path, resp.Status)
		}
	}
}

func TestAcceptsGzip(t *testing.T) {
	for header, want := range map[string]bool{"": false, "gzip": true, "br , gzip": true, "gzip; q=0": false, "gzip;q=0.0": false, "gzip;q=1.0": true, "gzip;q=0.01": true, "x-gzip": false} {
		if got := acceptsGzip(header); got != want {
			t.Errorf("%q: %v", header, got)
		}
	}
}
