package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAdminAddressAdmitsNoMoreThanTheClientAddresses(t *testing.T) {
	for _, c := range []struct {
		listen, admin  string
		disableDumping bool
		want           AdminAccess
	}{
		{"127.0.0.1:1", "127.0.0.1:2", false, AdminForAll},
		{"10.0.0.1:1", "localhost:2", false, AdminForAll},
		{"0.0.0.0:1", "10.0.0.1:2", false, AdminForAll},
		{"127.0.0.1:1 10.0.0.1:1", "10.0.0.1:2", false, AdminForAll},
		{"127.0.0.1:1", "0.0.0.0:2", false, AdminForMembers},
		{"localhost:1 unix:/s", "10.0.0.1:2", false, AdminForMembers},
		{"10.0.0.1:1", ":2", false, AdminForMembers},
		{"127.0.0.1:1 :3?namespace=shop", ":2", false, AdminForMembers},
		{"unix:@s", ":2", false, AdminForMembers},
		{"unix:@s", "127.0.0.1:2", false, AdminForAll},
		{"unix:/s", "127.0.0.1:2", false, AdminForNobody},
		{"unix:/s", "unix:@admin", false, AdminForNobody},
		{"unix:/s", "unix:/admin", false, AdminForAll},
		{"unix:/s 127.0.0.1:1", "127.0.0.1:2", false, AdminForAll},
		{":1", ":2", true, AdminForMembers},
		{":1", "127.0.0.1:2", true, AdminForAll},
	} {
		cfg := Config{Listen: strings.Fields(c.listen), Admin: c.admin, DisableDumping: c.disableDumping}
		if got := cfg.AdminAccess(false); got != c.want || cfg.AdminListsNoKeys() != c.disableDumping {
			t.Errorf("%+v: %v, and lists no keys: %t", c, got, cfg.AdminListsNoKeys())
		}
		cfg.AdminTokenFile = "token"
		if cfg.AdminAccess(false) != AdminForAll || cfg.AdminListsNoKeys() {
			t.Errorf("%+v: the token does not lift the rule", c)
		}
	}
}

func TestSocketForAllUsersIsNotPrivate(t *testing.T) {
	closed := t.TempDir()
	if err := os.Chmod(closed, 0o750); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		dir  string
		mode os.FileMode
		want AdminAccess
	}{
		{"/", 0o666, AdminForAll}, {"/", 0o660, AdminForNobody},
		{closed, 0o666, AdminForNobody}, {filepath.Join(closed, "missing"), 0o666, AdminForNobody},
	} {
		cfg := Config{Listen: []string{"unix:" + filepath.Join(c.dir, "s")}, SocketMode: c.mode, Admin: "127.0.0.1:2"}
		if got := cfg.AdminAccess(false); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
