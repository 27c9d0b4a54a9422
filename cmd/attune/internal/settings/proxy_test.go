package settings

import (
	"strings"
	"testing"
)

func TestProxyFileShowsEveryDefault(t *testing.T) {
	shipped, manual := textOf(t, "../../../../deploy/systemd/proxy.ini"), textOf(t, "../../../../docs/proxy.md")
	for _, st := range allProxySettings {
		if line := strings.TrimSpace("#" + st.key + " = " + st.value); !strings.Contains(shipped, "\n"+line+"\n") {
			t.Errorf("proxy.ini lacks %q", line)
		}
		if !strings.Contains(manual, "`"+st.key+"`") {
			t.Errorf("docs/proxy.md lacks %s", st.key)
		}
	}
}
