package controller

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/controller/config"
)

func TestAdminAddressDoesNotBypassTheClientPort(t *testing.T) {
	t.Parallel()
	names, _ := issued(t)
	for name, protect := range map[string]func(*Config){
		"logins":         func(c *Config) { c.AuthFile = authFile(t, "ann:x") },
		"mtls":           func(c *Config) { c.TLS, c.Listen = names, []string{"mtls:" + c.Listen[0]} },
		"private socket": func(c *Config) { c.Listen = []string{"unix:" + filepath.Join(t.TempDir(), "s")} },
		"tls-auth-clients": func(c *Config) {
			c.TLS, c.TLSClients, c.Listen = names, config.RequireCertificate, []string{"tls:" + c.Listen[0]}
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := gatewayConfig(t)
			cfg.Pprof, cfg.EnableFaults = true, true
			protect(&cfg)
			if warnings, err := Check(cfg); err != nil || !strings.Contains(fmt.Sprint(warnings), "set admin-token-file") {
				t.Errorf("the check returns %q, %v", warnings, err)
			}
			h := dialKeys(t, start(t, cfg))
			h.base = strings.TrimSuffix(h.base, "keys/")
			for method, paths := range map[string]string{
				"GET":    "keys/k snapshot explain?key=k top watch trace leave/result debug/pprof/ debug/pprof/heap",
				"POST":   "shards estimate keyspaces flush trace trace/client leader/transfer join leave forget fault recover",
				"PUT":    "keys/k loglevel",
				"DELETE": "keys/k fault",
			} {
				for path := range strings.FieldsSeq(paths) {
					r := h.do(method, path, "", "Authorization: Bearer guess")
					if refused := r.status == 401 || r.status == 403; !refused || !strings.Contains(r.body, "admin-token-file") {
						t.Errorf("%s /%s: %d %.100q", method, path, r.status, r.body)
					}
				}
			}
			for _, path := range []string{"", "healthz", "readyz", "metrics", "config", "api/node?check=1", "api/cluster", "api/health"} {
				h.want(200, "GET", path, "")
			}
		})
	}
}

func TestAdminAddressDoesNotBypassDisableDumping(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.DisableDumping = true
	if warnings, err := Check(cfg); err != nil || strings.Join(warnings, "") != config.NoListingOfKeys {
		t.Errorf("the check returns %q, %v", warnings, err)
	}
	h := dialKeys(t, start(t, cfg))
	h.base = strings.TrimSuffix(h.base, "keys/")
	h.want(200, "POST", "trace", "set secret 0 0 1\r\nv\r\n")
	h.has("keys/secret", "v")
	h.want(200, "GET", "explain?key=secret", "")
	for _, path := range []string{"snapshot", "top", "watch"} {
		h.want(403, "HEAD", path, "")
	}
	for _, command := range []string{"lru_crawler metadump all", "lru_crawler mgdump all", "stats cachedump 1 0"} {
		if body := h.do("POST", "trace", command+"\r\n").body; strings.Contains(body, "secret") {
			t.Errorf("a trace of %s lists keys: %s", command, body)
		}
	}

	cfg.AdminTokenFile = authFile(t, "token")
	h = dialKeys(t, start(t, cfg))
	h.base = strings.TrimSuffix(h.base, "keys/")
	h.want(200, "GET", "snapshot", "", "Authorization: Bearer token")
}

func TestAdminAddressDoesNotBypassDisableWatch(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.DisableWatch = true
	if warnings, err := Check(cfg); err != nil || strings.Join(warnings, "") != config.NoWatch {
		t.Errorf("the check returns %q, %v", warnings, err)
	}
	h := dialKeys(t, start(t, cfg))
	h.base = strings.TrimSuffix(h.base, "keys/")
	h.want(403, "HEAD", "watch", "")
	h.want(200, "GET", "snapshot", "")

	cfg.AdminTokenFile = authFile(t, "token")
	h = dialKeys(t, start(t, cfg))
	h.base = strings.TrimSuffix(h.base, "keys/")
	h.want(200, "HEAD", "watch", "", "Authorization: Bearer token")
}

func TestCheckNamesTheLimitsOfTheAdminAddress(t *testing.T) {
	t.Parallel()
	logins, anonymous, token := authFile(t, "ann:x"), authFile(t, "ann:x", "anonymous"), authFile(t, "token")
	for _, c := range []struct {
		users, token string
		implied      bool
		want         config.AdminAccess
	}{
		{"", "", false, config.AdminForAll}, {anonymous, "", false, config.AdminForAll}, {logins, token, true, config.AdminForAll},
		{"", "", true, config.AdminForMembers}, {anonymous, "", true, config.AdminForMembers}, {logins, "", true, config.AdminForNobody},
	} {
		cfg := gatewayConfig(t)
		cfg.AuthFile, cfg.AdminTokenFile, cfg.AdminIsImplied = c.users, c.token, c.implied
		if warnings, err := Check(cfg); err != nil || strings.Join(warnings, "") != c.want.Restriction() {
			t.Errorf("%+v: %q, %v", c, warnings, err)
		}
	}
}

func TestPageShowsNoFlushedPrefix(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.AdminTokenFile = authFile(t, "token")
	h := dialKeys(t, start(t, cfg))
	h.base = strings.TrimSuffix(h.base, "keys/")
	h.want(200, "POST", "flush?also=secret", "prefix=secret", "Content-Type: application/x-www-form-urlencoded", "Authorization: Bearer token")
	if body := h.want(200, "GET", "api/node", "").body; strings.Contains(body, "secret") || !strings.Contains(body, "POST /flush") {
		t.Errorf("want the request without its prefix in %s", body)
	}
}
