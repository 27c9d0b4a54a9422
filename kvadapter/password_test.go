package kvadapter_test

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
)

// No error repeats a piece of a password, whatever characters it has and wherever it stands.
func TestRefusedURLsHideTheirPassword(t *testing.T) {
	fleets := []kvadapter.Fleet{
		kvtest.OpenValkey(t, "valkey://127.0.0.1:1").(kvadapter.Fleet),
		kvtest.OpenMemcached(t, "127.0.0.1:1", "").(kvadapter.Fleet),
	}
	for _, scheme := range []string{"memcached://", "memcacheds://", "redis://", "rediss://", "Redis://", "redis+sentinel://", "redis:/", "pebble://", ""} {
		for _, password := range []string{"s3cr3t", "s3cr/3t", "s3cr?3t", "s3cr#3t", "s3cr,3t", "s3cr@3t", "s3cr%3t", "s3cr 3t", "s3cr://3t", "/s3cr&3t="} {
			for _, form := range []string{"ann:*@cache:1", ":*@cache:1/0", "ann:*@a:1,ann:*@b:1", "cache:1?password=*", "cache:1,password=*", "cache:1?timeout=1s&sentinel_password=*"} {
				spec := scheme + strings.ReplaceAll(form, "*", password)
				_, err := kvadapter.Open(spec)
				for _, err := range []error{err, fleets[0].Reconfigure(spec), fleets[1].Reconfigure(spec)} {
					if err == nil || strings.Contains(err.Error(), "s3cr") || strings.Contains(err.Error(), "3t") {
						t.Errorf("%s: %v", spec, err)
					}
				}
			}
		}
	}
	// Some clients of Redis take a password in the place of the user.
	if _, err := kvadapter.Open("redis://s3cr3t@cache:1"); err == nil || strings.Contains(err.Error(), "s3cr3t") {
		t.Error(err)
	}
}

func TestURLsWithoutPasswordAreShownWhole(t *testing.T) {
	for _, spec := range []string{
		"embedded", "pebble:///var/lib/attune@n1", "memcached:///run/memcached@1.sock", "memcached://[::1]:1,b:2?timeout=1s",
		"valkey://a:1?prefix=app@eu:&password_file=/run/attune@n1/password",
	} {
		if shown := kvadapter.WithoutPassword(spec); shown != spec {
			t.Errorf("%s is shown as %s", spec, shown)
		}
	}
}

func FuzzWithoutPassword(f *testing.F) {
	f.Add("a/b?c")
	f.Add("?key=")
	f.Add("&pass=@")
	f.Fuzz(func(t *testing.T, text string) {
		const secret = "S3CR3T"
		for _, spec := range []string{
			"redis://ann:" + secret + text + secret + "@cache:1",
			"redis://cache:1?password=" + secret + text + secret,
		} {
			if shown := kvadapter.WithoutPassword(spec); strings.Contains(shown, secret) {
				t.Errorf("%q is shown as %q", spec, shown)
			}
		}
	})
}

func TestMisspeltSchemeShowsNoPassword(t *testing.T) {
	if _, err := kvadapter.Open("memcache://ann:s3cret@127.0.0.1:1"); err == nil || strings.Contains(err.Error(), "s3cret") {
		t.Error(err)
	}
}
