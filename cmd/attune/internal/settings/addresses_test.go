package settings

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// loadFlags returns the error with which a controller or the proxy refuses some flags.
func loadFlags(t *testing.T, ofProxy bool, flags ...string) (err error) {
	t.Helper()
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	if ofProxy {
		AddProxyFlags(fs)
	} else {
		AddFlags(fs)
	}
	if err := fs.Parse(flags); err != nil {
		t.Fatal(err)
	}
	if ofProxy {
		_, err = LoadProxy(fs, nil, os.Environ())
	} else {
		_, err = Load(fs, os.Environ())
	}
	return err
}

func TestEverySettingReadsAnAddressAlike(t *testing.T) {
	causes := map[string]string{
		"tls://10.0.0.1:8000": "URL", "${HOST}:8000": "variables", "10.0.0.300:8000": "IPv4", "*:11211": "0.0.0.0", "10.0.0.1:80000": "65535",
		"my_cache.:8000": "", "cache.1:8000": "", "[fe80::1%eth0]:8000": "", "10.0.0.1:http": "",
	}
	for addr, cause := range causes {
		check := func(key string, err error) {
			t.Helper()
			if (err != nil) != (cause != "") || (err != nil && !strings.Contains(err.Error(), cause)) {
				t.Errorf("%s = %s: %v, want %q", key, addr, err, cause)
			}
		}
		for _, key := range []string{"listen", "admin", "peer", "peer-advertise", "gossip", "join"} {
			check(key, loadFlags(t, false, "--expect=3", "--"+key+"="+addr))
		}
		for _, key := range []string{"listen", "admin", "controllers"} {
			check("proxy's "+key, loadFlags(t, true, "--controllers=a:1", "--"+key+"="+addr))
		}
	}
}
