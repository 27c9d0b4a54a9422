package settings

import (
	"slices"
	"strings"
	"testing"
)

func TestVariablesOfAnyServiceAreNoTypos(t *testing.T) {
	var links []string
	for _, st := range allSettings {
		words := strings.Split(st.key, "-")
		for n := range len(words) + 1 {
			service := strings.TrimSuffix(EnvName(strings.Join(words[:n], "-")), "_")
			for _, link := range []string{
				"SERVICE_HOST=10.0.0.1", "SERVICE_PORT=80", "SERVICE_PORT_HTTP=80", "PORT=tcp://10.0.0.1:80",
				"PORT_80_TCP=tcp://10.0.0.1:80", "PORT_80_TCP_ADDR=10.0.0.1", "PORT_80_TCP_PORT=80", "PORT_80_TCP_PROTO=tcp",
			} {
				links = append(links, service+"_"+link)
			}
		}
	}
	slices.Sort(links)
	mustResolve(t, nil, slices.Compact(links)...)
}
