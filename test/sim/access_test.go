package sim

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/controller"
)

// Each proxy prefers another controller, so some of the clients move when one is killed.
func TestSimTextLoginThroughAProxyOutlastsItsController(t *testing.T) {
	const logIn, denied = "set auth 0 0 13\r\nreader secret\r\n", "CLIENT_ERROR permission denied\r\n"
	users := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(users, []byte("anonymous\napp:own\nreader:secret read-only\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards=", shards), func(t *testing.T) {
			s := shape{controllers: 3, shards: shards, tune: func(c *controller.Config) { c.AuthFile = users }}
			everyLevel(t, orderedLevels[:1], s, func(w *world) {
				proxies := w.startProxiesTo(clientPort, client.Access{User: "app", Password: "own"})
				var readers []*pipeline
				for _, proxy := range proxies {
					reader := w.pipelineTo(proxy)
					w.must(reader.ask(logIn, "STORED\r\n"))
					readers = append(readers, reader)
				}
				w.kill(w.n(1))
				for i, proxy := range proxies {
					w.must(w.pipelineTo(proxy).ask("set k 0 0 11\r\nhello world\r\n", "STORED\r\n"))
					w.must(w.pipelineTo(proxy).ask(logIn+"delete k\r\n", "STORED\r\n"+denied))
					w.must(readers[i].ask("delete k\r\nget auth k\r\n", denied+"VALUE k 0 11\r\nhello world\r\nEND\r\n"))
				}
			})
		})
	}
}

func TestSimImpliedAdminAddressServesKeysOnlyToMembers(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3}, func(w *world) {
		m := w.n(1)
		w.must(w.stop(m))
		w.tune = func(c *controller.Config) { c.AdminIsImplied = true }
		w.start(m)
		w.awaitHealthy()
		conn, err := w.n(2).process.host.Dial(w.t.Context(), m.addr(adminPort))
		w.must(err)
		defer conn.Close()
		fromMember := &pipeline{conn, bufio.NewReader(conn)}
		w.must(fromMember.ask("GET /keys/k HTTP/1.0\r\n\r\n", "HTTP/1.0 404 Not Found\r\n"))
		w.refuses(w.get(m, "/keys/k", nil), "only to the machines of the cluster")
	})
}
