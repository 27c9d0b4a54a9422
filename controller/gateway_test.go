package controller

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/enginetest"
	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// keysClient is a client of the HTTP gateway. It may be used on any goroutine.
type keysClient struct {
	t         *testing.T
	base      string
	transport *http.Transport
}

func dialKeys(t *testing.T, n *Node) *keysClient {
	return &keysClient{t, "http://" + n.AdminAddr() + "/keys/", &http.Transport{DialContext: simnet.Dialer(t), DisableKeepAlives: true, ExpectContinueTimeout: patience}}
}

type keysResponse struct {
	http.Header
	status int
	body   string
}

// do sends a request. A header is "Name: value".
func (c *keysClient) do(method, target, body string, headers ...string) keysResponse {
	r, err := http.NewRequest(method, c.base+target, strings.NewReader(body))
	if err != nil {
		return keysResponse{body: err.Error()}
	}
	for _, h := range headers {
		if name, value, ok := strings.Cut(h, ": "); ok {
			r.Header.Add(name, value)
		}
	}
	resp, err := (&http.Client{Transport: c.transport, Timeout: patience}).Do(r)
	if err != nil {
		return keysResponse{body: err.Error()}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return keysResponse{body: err.Error()}
	}
	return keysResponse{resp.Header, resp.StatusCode, string(text)}
}

// want is do, and wants a status.
func (c *keysClient) want(status int, method, target, body string, headers ...string) keysResponse {
	c.t.Helper()
	r := c.do(method, target, body, headers...)
	if r.status != status {
		c.t.Errorf("%s %.60s %q: %d %.200s, want %d", method, target, headers, r.status, r.body, status)
	}
	return r
}

// has wants a key to have a value.
func (c *keysClient) has(target, value string) {
	c.t.Helper()
	if got := c.want(200, "GET", target, "").body; got != value {
		c.t.Errorf("%.60s is %.60q, want %.60q", target, got, value)
	}
}

func gatewayConfig(t testing.TB) Config {
	cfg := testConfig(t)
	cfg.Admin = "127.0.0.1:0"
	return cfg
}

func basicAuth(user, password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

func TestGatewayHasTheItemsOfMemcacheClients(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		cfg.Admin = "127.0.0.1:0"
		n := start(t, cfg)
		h, c := dialKeys(t, n), dial(t, n)
		h.want(404, "GET", "k", "")
		h.want(412, "PUT", "k", "no", "If-Match: *")
		h.want(412, "PUT", "k", "no", `If-Match: "1"`)
		first := h.want(200, "PUT", "k?flags=7", "one", "If-None-Match: *").Get("ETag")
		h.want(412, "PUT", "k", "no", "If-None-Match: *")
		h.want(412, "PUT", "k", "no", `If-Match: "0"`)
		c.ask("gets k\r\n", "VALUE k 7 3 "+strings.Trim(first, `"`)+"\r\none\r\nEND\r\n")
		if r := h.want(200, "HEAD", "k", ""); r.Get("ETag") != first || r.Get("Content-Length") != "3" || r.Get("Attune-Flags") != "7" || r.Get("Attune-TTL") != "0" {
			t.Errorf("HEAD: %v", r)
		}
		h.want(304, "GET", "k", "", `If-None-Match: "1", W/`+first)
		second := h.want(200, "PUT", "k", "two", "If-Match: "+first).Get("ETag")
		h.want(200, "GET", "k", "", "If-None-Match: "+first, "If-Match: "+second)
		for _, method := range []string{"GET", "PUT", "DELETE"} {
			h.want(412, method, "k", "", "If-Match: "+first)
		}
		h.want(200, "DELETE", "k", "", "If-Match: "+second)
		h.want(404, "DELETE", "k", "")

		for _, size := range []int{0, 1, session.InputSize, cfg.MaxItemSize} {
			value := string(pattern(size, size))
			h.want(200, "PUT", "k", value)
			h.want(413, "PUT", "k", strings.Repeat("x", cfg.MaxItemSize+1), "Expect: 100-continue")
			h.has("k", value)
		}
		for _, ttl := range []int{1000, 90 * 24 * 3600} {
			h.want(200, "PUT", fmt.Sprint("k?ttl=", ttl), "v")
			if got, _ := strconv.Atoi(h.want(200, "GET", "k", "").Get("Attune-TTL")); got < ttl-500 || got > ttl+500 {
				t.Errorf("ttl %d is read as %d", ttl, got)
			}
		}
		// A read leaves the lease to a memcache client.
		c.ask("md k I\r\n", "HD\r\n")
		h.want(404, "GET", "k", "")
		c.ask("mg k\r\n", "HD X W\r\n")

		keys := []string{"a/b", "a//b", "a/../b", "..", "/", "a b\r\nflush_all\r\n", "%2F?#+", strings.Repeat("\x00\xff", 125)}
		for _, key := range keys {
			h.want(200, "PUT", strings.ReplaceAll(url.PathEscape(key), "%2F", "/"), key)
		}
		for _, key := range keys {
			h.has(url.PathEscape(key), key)
			h.has(base64.URLEncoding.EncodeToString([]byte(key))+"?key-encoding=base64url", key)
		}
	})
}

func TestGatewayJSON(t *testing.T) {
	t.Parallel()
	n := start(t, gatewayConfig(t))
	h := dialKeys(t, n)
	for field, value := range map[string]string{`"value":"é\n"`: "é\n", `"value":""`: "", `"value_base64":"/wA="`: "\xff\x00"} {
		version := h.want(200, "PUT", "k?format=json&flags=3", "{"+field+"}").Get("ETag")
		h.has("k", value)
		want := fmt.Sprintf(`{"controller":%q,"shard":1,"version":%s,"flags":3,"ttl":0,%s}`, n.env.Config.Name, version, field)
		if got := strings.Join(strings.Fields(h.want(200, "GET", "k?format=json", "").body), ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestGatewayRequestsAreCounted(t *testing.T) {
	t.Parallel()
	n := start(t, gatewayConfig(t))
	h := dialKeys(t, n)
	for _, method := range []string{"GET", "PUT", "GET", "HEAD", "DELETE"} {
		h.do(method, "k", "")
	}
	stats := dial(t, n).stats("")
	for name, want := range map[string]string{"cmd_get": "3", "get_hits": "2", "get_misses": "1", "cmd_set": "1", "delete_hits": "1"} {
		if stats[name] != want {
			t.Errorf("%s is %s, want %s", name, stats[name], want)
		}
	}
}

// Clients of all controllers increment a number by If-Match. One controller does not hold its shard.
func TestGatewayLosesNoUpdate(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) {
			cfg.Shards, cfg.Replicas = 4, 2
		})
		first := dialKeys(t, nodes[0])
		first.want(200, "PUT", "n", "0")
		var explained admin.Explanation
		operator := keysClient{t, "http://" + nodes[0].AdminAddr(), first.transport}
		if err := json.Unmarshal([]byte(operator.want(200, "GET", "/explain?key=n", "").body), &explained); err != nil {
			t.Fatal(err)
		}
		var clients sync.WaitGroup
		for _, n := range nodes {
			clients.Go(func() {
				h := dialKeys(t, n)
				for done := 0; done < 20 && !t.Failed(); {
					read := h.want(200, "GET", "n", "")
					number, _ := strconv.Atoi(read.body)
					r := h.do("PUT", "n", strconv.Itoa(number+1), "If-Match: "+read.Get("ETag"))
					if (r.status != 200 && r.status != 412) || r.Get("Attune-Controller") != n.env.Config.Name || r.Get("Attune-Shard") != strconv.Itoa(explained.Shard) {
						t.Errorf("at %s, shard %d: %v", n.env.Config.Name, explained.Shard, r)
					} else if r.status == 200 {
						done++
					}
				}
			})
		}
		clients.Wait()
		first.has("n", "60")
	})
}

func TestGatewayAccess(t *testing.T) {
	t.Parallel()
	credentials := []string{"", "Authorization: Bearer admin", "Authorization: Bearer reader", basicAuth("ann", "pw"), basicAuth("ann", "wrong")}
	for _, c := range []struct {
		users    string
		tokens   bool
		admitted string // for each of credentials
	}{
		{"", false, "+++--"}, {"", true, "-+---"},
		{"ann:pw", false, "-----"}, {"ann:pw", true, "-+---"},
		{"ann:pw anonymous", false, "+++--"}, {"ann:pw anonymous http", true, "-+-+-"},
		{"ann:pw http", false, "---+-"}, {"ann:pw http", true, "-+-+-"},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			cfg := gatewayConfig(t)
			if c.users != "" {
				cfg.AuthFile = authFile(t, strings.Fields(c.users)...)
			}
			if c.tokens {
				cfg.AdminTokenFile, cfg.AdminReadTokenFile = authFile(t, "admin"), authFile(t, "reader")
			}
			h := dialKeys(t, start(t, cfg))
			for i, header := range credentials {
				status := map[byte]int{'+': 200, '-': 401}[c.admitted[i]]
				h.want(status, "PUT", "k", "v", header)
				h.want(status, "GET", "k", "", header)
			}
			h.base = strings.TrimSuffix(h.base, "keys/")
			if c.tokens {
				h.want(401, "GET", "snapshot", "", basicAuth("ann", "pw"))
			}
		})
	}
}

func TestGatewayUsersHaveTheirRights(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	names, trusting := issued(t)
	cfg.TLS, cfg.AdminTLS.Mode = names, config.TLSMutual
	readOnly := hashed(t, "reports", "b", " read-only")
	cfg.AuthFile = authFile(t, "http", hashed(t, "shop", "a", " prefix=shop: prefix=key"), readOnly)
	h := dialKeys(t, start(t, cfg))
	h.base, h.transport.TLSClientConfig = strings.Replace(h.base, "http:", "https:", 1), trusting
	shop, reports := basicAuth("shop", "a"), basicAuth("reports", "b")
	h.want(200, "PUT", "shop:1", "v", shop)
	for _, method := range []string{"GET", "HEAD", "PUT", "DELETE"} {
		h.want(403, method, "other", "", shop)
	}
	h.want(403, "PUT", "shop:1", "w", reports)
	h.want(403, "DELETE", "shop:1", "", reports)
	if err := os.Rename(authFile(t, "http", readOnly), cfg.AuthFile); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "a deleted user is rejected", func() bool { return h.do("GET", "shop:1", "", shop).status == 401 })
	if r := h.want(200, "GET", "shop:1", "", reports); r.body != "v" {
		t.Errorf("got %q", r.body)
	}
}

func TestDrainFinishesGatewayRequests(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.DrainTimeout, cfg.OpTimeout = patience, patience
	engine := enginetest.Hold(&cfg)
	n := start(t, cfg)
	h := dialKeys(t, n)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { h.want(200, "PUT", "k", "v") })
	write := engine.Next(t, "write")
	running.Go(func() { n.Close(t.Context()) })
	attunetest.Eventually(t, "the drain begins", n.env.Draining.Load)
	h.want(503, "PUT", "k", "w")
	write.Answer()
}

func TestGatewayKeepsTheRulesOfKeyspaces(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) {
			cfg.Keyspaces = tableOf(t, "small level=eventual max-item-size=1KiB max-ttl=1h, fixed read-only=*, stale fallback=stale")
		})
		h := dialKeys(t, nodes[2])
		for _, key := range []string{"small", "stale", "any"} {
			h.want(200, "PUT", key, "v")
			h.want(200, "GET", key+"?read=linearizable", "")
		}
		h.want(403, "PUT", "fixed", "v")
		h.want(413, "PUT", "small", strings.Repeat("x", 1025))
		r := h.want(200, "GET", "small", "")
		if r.Get("Attune-TTL") == "0" {
			t.Errorf("max-ttl does not apply: %v", r)
		}
		inject(t, nodes[2], cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{"n1", "n2"}})
		for _, target := range []string{"any", "small?read=linearizable", "small?max-staleness=1ms", "small?after=9000000000000000000"} {
			h.want(503, "GET", target, "")
		}
		h.has("any?read=eventual", "v")
		h.has("small?after="+strings.Trim(r.Get("ETag"), `"`), "v")
		if r := h.want(200, "GET", "stale", ""); r.Get("Attune-Stale") != "true" {
			t.Errorf("not marked: %v", r)
		}
	})
}
