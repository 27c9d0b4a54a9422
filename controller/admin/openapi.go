package admin

import (
	_ "embed"
	"net/http"
)

// openAPI describes the routes of the gateway.
//
//go:embed openapi.yaml
var openAPI []byte

func serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/yaml")
	_, _ = w.Write(openAPI) // an error: the client is gone
}
