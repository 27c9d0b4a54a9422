package controller

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/test/simnet"
)

// Those who cannot win a lease still see its state, by memcache and by HTTP.
func TestReadersSeeLeases(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.AuthFile = authFile(t, "http", "all:x", "reader:x read-only")
	n := start(t, cfg)
	all, reader, h := dial(t, n), dial(t, n), dialKeys(t, n)
	all.ask(login("all", "x")+"mg new N100\r\nms old 1\r\nv\r\nmd old I\r\nms empty 0\r\n\r\n", "STORED\r\nHD W\r\nHD\r\nHD\r\nHD\r\n")
	reader.ask(login("reader", "x")+"mg new v\r\nmg old v\r\n", "STORED\r\nVA 0 Z\r\n\r\nVA 1 X\r\nv\r\n")
	for _, user := range []string{basicAuth("all", "x"), basicAuth("reader", "x")} {
		h.want(404, "GET", "new", "", user)
		h.want(404, "HEAD", "new", "", user)
		h.want(404, "GET", "old", "", user)
		h.want(404, "HEAD", "old", "", user)
		h.want(200, "GET", "empty", "", user)
	}
	all.ask("mg old\r\n", "HD X W\r\n")
	reader.ask("mg old\r\n", "HD Z X\r\n")
	h.want(404, "GET", "old", "", basicAuth("reader", "x"))
	h.want(200, "PUT", "old", "new", basicAuth("all", "x"))
	h.want(200, "GET", "old", "", basicAuth("reader", "x"))
}

func TestLimitedUsersDoNotOperate(t *testing.T) {
	t.Parallel()
	const denied = "CLIENT_ERROR permission denied\r\n"
	cfg := testConfig(t)
	cfg.AuthFile = authFile(t, "all:x", "reader:x read-only", "shop:x prefix=shop:")
	n := start(t, cfg)
	all := dial(t, n)
	all.ask(login("all", "x")+"set k 0 0 1\r\nv\r\n", "STORED\r\nSTORED\r\n")
	for _, user := range []string{"reader", "shop"} {
		c := dial(t, n)
		c.ask(login(user, "x")+"stats reset\r\nrefresh_certs\r\n", "STORED\r\n"+denied+denied)
		c.send(fmt.Sprintf("set k 0 0 %d\r\n%s\r\n", cfg.MaxItemSize+1, make([]byte, cfg.MaxItemSize+1)))
		c.line()
		dial(t, n).ask(packet(0x21, "PLAIN", "\x00"+user+"\x00x")+packet(0x10, "reset", ""), answer(0x21, 0, "Authenticated")+answer(0x10, 0x20, "Auth failure."))
	}
	if got := all.stats("")["cmd_set"]; got == "0" {
		t.Error("the counters were reset")
	}
	all.ask("mg k v\r\nstats reset\r\n", "VA 1\r\nv\r\nRESET\r\n")
}

func TestReadOnlyKeyspaceBindsRealms(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Eventual)
		cfg.AuthFile = authFile(t, "ann@corp:x", "bob:x", "cid:x")
		cfg.Keyspaces = tableOf(t, "r: read-only=ann,bob@corp")
		n := start(t, cfg)
		for user, want := range map[string]string{"ann": "permission denied", "ann@corp": "permission denied", "bob": "permission denied", "cid": "NF"} {
			c := dial(t, n)
			c.ask(login(user, "x"), "STORED\r\n")
			c.answers("md r:k", want)
		}
	})
}

func TestIfMatchOnWrites(t *testing.T) {
	t.Parallel()
	h := dialKeys(t, start(t, gatewayConfig(t)))
	for _, method := range []string{"PUT", "DELETE"} {
		for list, status := range map[string]int{
			`"1", "V"`: 200, `"V","18446744073709551615", "abc"`: 200, `W/"1", , "V"`: 200, `V`: 200,
			`W/"V"`: 412, `"1", W/"V"`: 412, `"1", "2"`: 412, `"abc"`: 412, `"a,V,b"`: 412,
		} {
			version := strings.Trim(h.want(200, "PUT", "k", "old").Get("ETag"), `"`)
			h.want(status, "GET", "k", "", "If-Match: "+strings.ReplaceAll(list, "V", version))
			h.want(status, method, "k", "", "If-Match: "+strings.ReplaceAll(list, "V", version))
			if kept := h.do("GET", "k", "").body == "old"; kept != (status == 412) {
				t.Errorf("%s with %s: the value was kept: %v", method, list, kept)
			}
		}
	}
	h.want(412, "PUT", "none", "", `If-Match: W/"1"`)
	h.want(200, "PUT", "k", "", "If-Match: 1", "If-Match: "+h.want(200, "PUT", "k", "").Get("ETag"))
}

func TestAuditLogIsComplete(t *testing.T) {
	t.Parallel()
	level := zap.NewAtomicLevelAt(zap.InfoLevel)
	core, logs := observer.New(level)
	cfg := gatewayConfig(t)
	cfg.Log, cfg.LogLevel, cfg.LogSample = zap.New(core), &level, config.LogSample{First: 1}
	cfg.AuthFile, cfg.AdminTokenFile = authFile(t, "all:x", "reader:x read-only"), authFile(t, "token")
	n := start(t, cfg)
	h, token := dialKeys(t, n), "Authorization: Bearer token"
	h.base = strings.TrimSuffix(h.base, "keys/")
	form := "Content-Type: application/x-www-form-urlencoded"
	h.want(200, "PUT", "loglevel", "level=error", form, token)
	all, reader := dial(t, n), dial(t, n)
	all.ask(login("all", "x"), "STORED\r\n")
	reader.ask(login("reader", "x"), "STORED\r\n")
	for range 5 {
		h.want(200, "POST", "flush", "prefix=a", form, token)
		all.ask("flush_all\r\n", "OK\r\n")
		reader.answers("flush_all", "permission denied")
	}
	h.want(200, "GET", "metrics", "")
	h.want(404, "GET", "keys/secret", "", token)
	h.want(401, "GET", "keys/secret", "")
	h.want(401, "GET", "explain?key=secret", "", "Authorization: Bearer wrong")
	h.want(403, "POST", "leave", "", "Origin: http://site.example")
	h.want(421, "GET", "config?controller=n9", "")
	long := strings.Repeat("x", 30_000) // twice that is within the limit of headers
	h.want(404, "POST", long+"?"+long, "", token)
	h.want(400, "POST", "flush", "prefix="+long, form, token)
	h.want(413, "POST", "flush", "prefix="+long+long+long, form, token)

	got := make(map[string]int)
	for _, line := range logs.All() {
		fields := line.ContextMap()
		if text := fmt.Sprint(fields); len(text) > 2000 || strings.Contains(text, "secret") {
			t.Errorf("the log has %.300s", text)
		}
		if line.Message == "admin request" {
			got[fmt.Sprintf("%.13s %v %v", fields["what"], fields["status"], fields["who"])]++
		} else if strings.HasPrefix(line.Message, "flush_all") {
			got[fmt.Sprint(line.Message, " ", fields["user"])]++
		}
	}
	want := map[string]int{
		"PUT /loglevel 200 token": 1, "POST /flush 200 token": 5, "flush_all all": 5, "flush_all refused reader": 5,
		"GET /keys/ 401 anonymous": 1, "GET /explain 401 wrong credentials": 1, "POST /leave 403 anonymous": 1,
		"GET /config 421 anonymous": 1, "POST /xxxxxxx 404 token": 1, "POST /flush 400 token": 1, "POST /flush 413 token": 1,
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the log has\n%v, want\n%v", got, want)
	}
}

func TestAdminWithoutTokenWarns(t *testing.T) {
	t.Parallel()
	for token, want := range map[string]int{"": 1, authFile(t, "token"): 0} {
		core, logs := observer.New(zap.WarnLevel)
		cfg := gatewayConfig(t)
		cfg.Log, cfg.AuthFile, cfg.AdminTokenFile = zap.New(core), authFile(t, "a:x"), token
		start(t, cfg)
		if got := logs.FilterMessageSnippet("set admin-token-file").Len(); got != want {
			t.Errorf("token %q: %d warnings, want %d", token, got, want)
		}
	}
}
