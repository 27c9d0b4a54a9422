package controller

import "testing"

func TestUsersFlushOnlyTheirPrefixes(t *testing.T) {
	t.Parallel()
	const denied = "CLIENT_ERROR permission denied\r\n"
	cfg := testConfig(t)
	cfg.AuthFile = authFile(t, hashed(t, "shop", "a", " prefix=shop:"), hashed(t, "reports", "b", " read-only"))
	n := start(t, cfg)
	shop, reports := dial(t, n), dial(t, n)
	shop.ask(login("shop", "a"), "STORED\r\n")
	reports.ask(login("reports", "b"), "STORED\r\n")
	shop.set("shop:1", []byte("v"))
	reports.ask("flush_prefix shop:\r\n", denied)
	shop.ask("flush_prefix shop\r\nflush_prefix other:\r\nflush_all\r\n", denied+denied+denied)
	shop.ask("mg shop:1\r\nflush_prefix shop:\r\nmg shop:1\r\n", "HD\r\nOK\r\nEN\r\n")
}
