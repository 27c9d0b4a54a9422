package controller

import (
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"

	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simnet"
)

// An alert fires only for series of the metric that it begins with.
func TestAlertCoversAProxyWithoutAnAddress(t *testing.T) {
	rules := readRules(t)
	alert := rules[slices.IndexFunc(rules, func(r alertRule) bool { return r.Alert == "AttuneProxyNoController" })]
	selectors, _ := readPromQL(alert.Expr)
	simnet.Test(t, func(t *testing.T) {
		port := attuneproxy.Port{Listeners: []net.Listener{simnet.Listen(t)}, Controllers: []string{"cache.invalid:8000"}}
		p := attuneproxy.New(attuneproxy.Options{Ports: []attuneproxy.Port{port}, MaxConns: 1, Net: simnet.Loopback(t), Log: zap.NewNop()})
		response := httptest.NewRecorder() // the proxy does not serve, so it looks up no name
		p.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		if metric := selectors[0].metric; !strings.Contains(response.Body.String(), "\n"+metric+"{") {
			t.Errorf("the proxy does not export %s", metric)
		}
	})
}
