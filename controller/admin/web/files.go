package web

import (
	"compress/gzip"
	"embed"
	"io/fs"
	"net/http"
	"strings"
)

//go:embed static
var static embed.FS

// policy lets the page load what this controller serves, and nothing else: no
// script within it runs, whatever a name or a line of the log may contain.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// HandleFiles serves the page at /, and the files that it loads below /web/.
func HandleFiles(mux *http.ServeMux) {
	files, _ := fs.ReadDir(static, "static") // it is embedded
	for _, file := range files {
		pattern := "GET /web/" + file.Name()
		if file.Name() == "index.html" {
			pattern = "GET /{$}"
		}
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			h := w.Header()
			h.Set("Content-Security-Policy", policy)
			h.Set("X-Content-Type-Options", "nosniff")
			h.Set("Referrer-Policy", "no-referrer")
			h.Set("Cache-Control", "no-cache") // the next release may have another page
			http.ServeFileFS(w, r, static, "static/"+file.Name())
		})
	}
}

// Answer sends an encoded view, compressed if the client accepts gzip. Pages request a view every other second, and
// peers every second.
func Answer(w http.ResponseWriter, r *http.Request, body []byte) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	if !acceptsGzip(r.Header.Get("Accept-Encoding")) {
		_, _ = w.Write(body) // an error means that the client has disconnected
		return
	}
	h.Set("Content-Encoding", "gzip")
	packed := gzip.NewWriter(w)
	_, _ = packed.Write(body)
	_ = packed.Close()
}

// acceptsGzip reports whether an Accept-Encoding header allows gzip.
func acceptsGzip(header string) bool {
	for part := range strings.SplitSeq(header, ",") {
		name, quality, _ := strings.Cut(part, ";")
		if strings.TrimSpace(name) == "gzip" {
			_, zero, _ := strings.Cut(quality, "=")
			return zero == "" || strings.Trim(zero, " 0.") != ""
		}
	}
	return false
}
