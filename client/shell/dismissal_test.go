package shell

import (
	"io"
	"strings"
	"testing"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/client/internal/memtest"
)

func TestShellSaysWhyItIsTurnedAway(t *testing.T) {
	server := memtest.Serve(t, "")
	server.Answer(func(line string) string {
		if strings.HasPrefix(line, "stats attune") {
			return "STAT name n1\r\nSTAT dismisses_clients no quorum\r\nEND"
		}
		return "close"
	})
	for _, command := range []string{"get|k", "mg|k|v", "md|k", "ttl|k", "version"} {
		story(t, server.Addr, []step{{command, ExitError, "", "the controller turns clients away: SERVER_ERROR no quorum\n"}})
	}
	server.Stop()
	err := newShell(t.Context(), Options{}).explainLoss(&client.LostError{Controller: server.Addr, Err: io.EOF})
	if !strings.HasSuffix(err.Error(), "it is stopping or down") {
		t.Error(err)
	}
}
