package main

import (
	"strings"
	"testing"
)

// Go calls pidfd_open before it starts the trial of a reload. systemd 239 does not know that call.
func TestUnitsAnswerAFilteredSystemCallWithAnError(t *testing.T) {
	for _, name := range []string{"attune.service", "attune-proxy.service"} {
		unit := textOf(t, "../../deploy/systemd/"+name)
		if strings.Contains(unit, "\nSystemCallFilter=") && !strings.Contains(unit, "\nSystemCallErrorNumber=EPERM\n") {
			t.Errorf("%s ends the thread that makes a filtered system call", name)
		}
	}
}
