package faults

import (
	"path/filepath"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// Where clients must log in and there is no admin token, the page has its figures, and says why it has no keys.
func TestPageWithLoginsAndWithoutAToken(t *testing.T) {
	beside(t)
	b := newBrowser(t)
	users := filepath.Join(t.TempDir(), "users")
	attunetest.WriteFile(t, users, []byte("ann:secret\n"))
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{Nodes: 1, Level: eventual, Args: []string{"--auth-file", users}})
	b.open(c.Nodes[0].Admin)
	b.says("#status", "All data is served")
	b.says("#refused", "set admin-token-file")
	b.shows(`!document.getElementById('unlock').hidden`)
	b.clean("403")
}
