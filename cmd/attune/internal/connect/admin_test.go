package connect

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/settings"
)

func TestClientCredentials(t *testing.T) {
	for name, value := range map[string]string{"TLS_CA": "ca", "TLS_CERT": "cert", "TLS_KEY": "key", "USER": "shop", "PASSWORD": "of-variable"} {
		t.Setenv("ATTUNE_CLIENT_"+name, value)
	}
	t.Setenv("ATTUNE_ADMIN_TOKEN_FILE", "token")
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("of-file"), 0o600); err != nil {
		t.Fatal(err)
	}
	for passwordFile, want := range map[string]string{"": "of-variable", file: "of-file"} {
		t.Setenv("ATTUNE_CLIENT_PASSWORD_FILE", passwordFile)
		var c admin.Client
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		AddAccessFlags(flags, &c.TokenFile, &c.TLS)
		if c.TokenFile != "token" || c.TLS != (admin.TLS{CA: "ca", Cert: "cert", Key: "key"}) {
			t.Errorf("the files are %q and %+v", c.TokenFile, c.TLS)
		}
		a, err := ClientAccess(flags, []string{"n1:11211", "tls:n2:11212"})
		if err != nil || a.User != "shop" || a.Password != want {
			t.Errorf("user %q with password %q, want %q: %v", a.User, a.Password, want, err)
		}
		if !a.OnlyTLS {
			t.Error("the password may be sent to the server without TLS")
		}
	}
}

func TestBeside(t *testing.T) {
	for _, c := range [][3]string{
		{"10.0.0.1:8000", "10.0.0.9:9090", "10.0.0.1:8000"},
		{"n1.example:8000", "10.0.0.9:9090", "n1.example:8000"},
		{"0.0.0.0:8000", "10.0.0.9:9090", "10.0.0.9:8000"},
		{":8000", "http://n1.example:9090/", "n1.example:8000"},
		{":8000", "n1.example:9090", "n1.example:8000"},
		{"127.0.0.1:8000", "[::1]:9090", "[::1]:8000"},
		{"[::]:8000", "unix:/run/a.sock", "127.0.0.1:8000"},
		{"unix:/run/m.sock", "10.0.0.9:9090", "unix:/run/m.sock"},
	} {
		if got := withAdminHost(c[0], c[1]); got != c[2] {
			t.Errorf("%s beside %s: %s, want %s", c[0], c[1], got, c[2])
		}
	}
}

func TestAddressesOfAConfigurationFile(t *testing.T) {
	for line, want := range map[string]string{
		"--listen=0.0.0.0:1 --admin=:2":                                            "127.0.0.1:1 127.0.0.1:2",
		"--listen=tls:[::]:1,unix:/s --admin=off":                                  "unix:/s off",
		"--listen=btls:0.0.0.0:1 --admin=:2 --admin-tls=require --peer=10.0.0.1:3": "tls:10.0.0.1:1 10.0.0.1:2",
	} {
		flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
		settings.AddFlags(flags)
		if err := flags.Parse(append(strings.Fields(line), "--tls-cert=c", "--config=")); err != nil {
			t.Fatal(err)
		}
		loaded, err := settings.Load(flags, nil)
		if err != nil {
			t.Fatal(err)
		}
		s := configured{loaded}
		if got := s.clientAddress(false).address + " " + s.adminAddress(); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}
