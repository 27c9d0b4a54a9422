package controller

import (
	"encoding/base64"
	"strings"
	"testing"

	attuneclient "github.com/attunekv/attune/client"
	"github.com/attunekv/attune/controller/shard"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simnet"
)

const (
	flushByDeleteRefusal = "permission denied: to delete attune:flush:PREFIX, the address or the user needs the option flush-by-delete"
	flushByDeleteError   = "CLIENT_ERROR " + flushByDeleteRefusal + "\r\n"
)

func TestDeleteFlushesOnlyAtAPortWithTheOption(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const binaryDelete, binaryQuietDelete, denied = 0x04, 0x14, 0x20
		cfg := testConfig(t)
		first := cfg.Listen[0]
		cfg.Listen = []string{first, first + "?namespace=shop", first + "?flush-by-delete"}
		n := start(t, cfg)
		encoded := base64.StdEncoding.EncodeToString([]byte("attune:flush:k"))
		plain, allowed := n.Addrs()[0], n.Addrs()[2]
		for _, addr := range []string{plain, n.Addrs()[1], StartProxy(t, attuneproxy.Options{}, plain)} {
			text, binary := dialAddr(t, addr), dialAddr(t, addr)
			text.set("k1", []byte("stays"))
			for _, command := range []string{"delete attune:flush:k", "md attune:flush:k q", "md " + encoded + " b"} {
				text.ask(command+"\r\n", flushByDeleteError)
			}
			text.ask("delete attune:flush:k noreply\r\nmn\r\n", "MN\r\n")
			for _, opcode := range []byte{binaryDelete, binaryQuietDelete} {
				binary.ask(packet(opcode, "attune:flush:k", ""), answer(opcode, denied, flushByDeleteRefusal))
			}
			text.wantValue("k1", "stays")

			own := attuneclient.New(addr)
			own.DialContext = simnet.Dialer(t)
			if err := own.FlushPrefix("k"); err != nil {
				t.Error(err)
			}
			own.Close()
			text.wantValue("k1", "")
		}
		for _, addr := range []string{allowed, StartProxy(t, attuneproxy.Options{}, allowed)} {
			c := dialAddr(t, addr)
			c.ask("set k1 0 0 1\r\nv\r\ndelete attune:flush:k\r\nget k1\r\n", "STORED\r\nDELETED\r\nEND\r\n")
		}
	})
}

func TestDeleteFlushesOnlyForAUserWithTheOption(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.AuthFile = authFile(t, "http", "app:x", "cron:x flush-by-delete prefix=k", "reader:x read-only flush-by-delete")
	cfg.AdminTokenFile = authFile(t, "token")
	n := start(t, cfg)
	app, cron, reader, h := dial(t, n), dial(t, n), dial(t, n), dialKeys(t, n)
	app.ask(login("app", "x")+"set k1 0 0 1\r\nv\r\ndelete attune:flush:k\r\n", "STORED\r\nSTORED\r\n"+flushByDeleteError)
	reader.ask(login("reader", "x")+"delete attune:flush:k\r\n", "STORED\r\nCLIENT_ERROR permission denied\r\n")
	cron.ask(login("cron", "x")+"delete attune:flush:other\r\n", "STORED\r\nCLIENT_ERROR permission denied\r\n")
	for _, header := range []string{basicAuth("app", "x"), "Authorization: Bearer token"} {
		if r := h.want(403, "DELETE", "attune:flush:k", "", header); !strings.Contains(r.body, "flush-by-delete") {
			t.Errorf("the error does not name the option: %s", r.body)
		}
	}
	app.wantValue("k1", "v")

	cron.ask("delete attune:flush:k\r\n", "DELETED\r\n")
	app.wantValue("k1", "")
	app.set("k1", []byte("v"))
	h.want(200, "DELETE", "attune:flush:k", "", basicAuth("cron", "x"))
	app.wantValue("k1", "")

	cron.send("stats attune\r\n") // attune trace passes these options on
	listed := false
	for line := cron.line(); line != "END"; line = cron.line() {
		listed = listed || line == "STAT port_option_1 flush-by-delete"
	}
	if !listed {
		t.Error("stats attune lacks the option of the user")
	}
}

func TestClientsCannotUseInternalKeys(t *testing.T) {
	t.Parallel()
	n := start(t, gatewayConfig(t))
	key := base64.StdEncoding.EncodeToString([]byte(shard.Reserved + "warm-from"))
	for _, command := range []string{"ms " + key + " 1 b\r\nv", "mg " + key + " b v", "md " + key + " b"} {
		dial(t, n).ask(command+"\r\n", "CLIENT_ERROR permission denied\r\n")
	}
}
