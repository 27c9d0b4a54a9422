package describe

import (
	"testing"

	"github.com/attunekv/attune/cluster/members"
)

func TestPortDiffers(t *testing.T) {
	theirs := []members.Listener{{Addr: "10.0.0.2:8000"}, {Addr: "tls:10.0.0.2:8001", Scope: 7}, {Addr: "10.0.0.2:8002", Scope: 8}}
	for number, want := range map[string]bool{"8000": true, "8001": false, "8002": true, "8003": false} {
		if got := portDiffers(theirs, number, 7); got != want {
			t.Errorf("port %s: %v, want %v", number, got, want)
		}
	}
}
