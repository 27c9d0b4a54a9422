package main

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

func TestReadyMentionsAProxyThatIsDown(t *testing.T) {
	t.Parallel()
	_, errs, code := run(t, "", "ready", "--admin", attunetest.FreeAddr(t), "--timeout", opTimeout)
	if code != 1 || !strings.Contains(errs, "no controller or proxy runs at this address; start it") {
		t.Errorf("ready ends with %d: %s", code, errs)
	}
}
