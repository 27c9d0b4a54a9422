package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestValuesAsPeopleWriteThem(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/ann")
	for line, want := range map[string]string{
		"data-dir = data  # on the ssd":         "data",
		"data-dir = data\t;it's on /dev/sda":    "data",
		"data-dir = data #ssd":                  "data",
		"data-dir = data // ssd":                "data",
		`data-dir = "my data" # "ssd"`:          "my data",
		`data-dir = “data”# ssd`:                "data",
		`data-dir = "a # b" # c`:                "a # b",
		"data-dir = a#b;c":                      "a#b;c",
		"data-dir = # none":                     "",
		"data-dir =# none":                      "",
		"data-dir = ~/attune # home":            "/home/ann/attune",
		"data-dir = ~":                          "/home/ann",
		"tls-ca = '~/ca.crt'":                   "/home/ann/ca.crt",
		"backend = pebble://~/a?cache=1GiB # c": "pebble:///home/ann/a?cache=1GiB",
		"backend = embedded # pebble:///":       "embedded",
		"listen = unix:~/a, unix:~/ab # two":    "unix:/home/ann/a, unix:/home/ann/ab",
		"join = a:1,b:1 ; the seeds":            "a:1,b:1",
		"zone = a # by the door":                "a",
		"zone = rack #1 # by the door":          "rack #1",
		`keyspaces = "" ttl=1d, a: ttl=60 # b`:  `"" ttl=1d, a: ttl=60`,
		"pprof = Yes":                           "true",
		"pprof = on # for now":                  "true",
		"pprof = no":                            "false",
		"tls-auth-clients = false":              "no",
		"peer-tls = no":                         "off",
		"after-leave = Wait":                    "wait",
	} {
		key, text, _ := strings.Cut(line, " =")
		if s, err := resolve(t, []string{"--config", file(t, line)}); err != nil || s.values[key] != want {
			t.Errorf("%s: %q, %v; want %q", line, s.values[key], err, want)
		}
		if s, err := resolve(t, nil, EnvName(key)+"="+text); err != nil || s.values[key] != want {
			t.Errorf("%s in the environment: %q, %v; want %q", line, s.values[key], err, want)
		}
		t.Setenv(EnvName(key), "")
	}
	s := mustResolve(t, []string{"--pprof=yes", "--enable-faults", "--tombstone-max-age=7d", "--zone=a # b", "--data-dir=~/a"})
	if !s.Pprof || !s.EnableFaults || s.TombstoneMaxAge != 7*24*time.Hour || s.Zone != "a # b" || s.DataDir != "/home/ann/a" {
		t.Errorf("flags are read as %+v", bare(s.Config))
	}
}

func TestSettingsAsPeopleTypeThem(t *testing.T) {
	usual := mustResolve(t, []string{"--memory-limit=2GiB", "--op-timeout=100ms", "--tombstone-max-age=36h", "--max-staleness=2s", "--join=a:1,b:1"})
	for _, args := range [][]string{
		{"--config", file(t, "Memory-Limit = 2 GiB\nop_timeout = 100 ms\nTOMBSTONE_MAX_AGE = 1 d 12 h\nmax-staleness = 2 S\njoin = a:1 b:1\n")},
		{"--Memory-Limit=2 GiB", "--op_timeout=100 ms", "--tombstone-max-age=1d 12h", "--max_staleness=2 s", "--join=a:1\tb:1"},
	} {
		if have, want := fmt.Sprintf("%+v", bare(mustResolve(t, args).Config)), fmt.Sprintf("%+v", bare(usual.Config)); have != want {
			t.Errorf("%q is read as\n%s, want\n%s", args, have, want)
		}
	}
	// A reload takes a setting that has vanished for a sign of a half-written file, unless it was commented out.
	if lines, _, _ := serveCommand.parse("f", "# Memory_Limit = 2GiB"); lines.mentioned["memory-limit"] == nil {
		t.Error("a setting that is commented out is not recognized")
	}
}

func TestBlanksSeparateAddresses(t *testing.T) {
	for text, want := range map[string][]string{
		" a:1  b:1,c:1 ,, d:1\ne:1 ":                                  {"a:1", "b:1", "c:1", "d:1", "e:1"},
		`"a:1" 'b:1'`:                                                 {"a:1", "b:1"},
		":1?read=eventual tls::2?read=causal":                         {":1?read=eventual", "tls::2?read=causal"},
		":1?flush-prefix=a: :2":                                       {":1?flush-prefix=a:", ":2"},
		"unix:/my dir/a :1, tls:unix:/b c":                            {"unix:/my dir/a", ":1", "tls:unix:/b c"},
		"unix:/a.sock 127.0.0.1:8001":                                 {"unix:/a.sock", "127.0.0.1:8001"},
		"unix:/a\nunix:/b c\ttls:[::1]:1 h:2?namespace=x":             {"unix:/a", "unix:/b c", "tls:[::1]:1", "h:2?namespace=x"},
		"unix:/a?namespace=x h:1?flush-prefix=a/b:":                   {"unix:/a?namespace=x", "h:1?flush-prefix=a/b:"},
		`unix:/a "unix:/b c" 'h:1'`:                                   {"unix:/a", "unix:/b c", "h:1"},
		"unix:/a?to=h:1&to=h:2 :3?to=h:4":                             {"unix:/a?to=h:1&to=h:2", ":3?to=h:4"},
		"unix:/cache 2, unix:/at 12:30/a, unix:/a b/c:1, unix:/a b:c": {"unix:/cache 2", "unix:/at 12:30/a", "unix:/a b/c:1", "unix:/a b:c"},
		":1 unix:/my dir/a":                                           {":1", "unix:/my dir/a"},
		`"unix:/my dir/a" :1`:                                         {"unix:/my dir/a", ":1"},
		":1 # unix:/a":                                                {":1 # unix:/a"},
	} {
		if have := List(text); !slices.Equal(have, want) {
			t.Errorf("%q is split into %q, want %q", text, have, want)
		}
	}
}

func TestListsOfEarlierReleasesAreAccepted(t *testing.T) {
	for line, warning := range map[string]string{
		"join = 127.0.0.1,7946":                    "if it is a port",
		"join = 127.0.0.1:7946 127.0.0.1:7947":     "",
		"listen = unix:/my dir/a.sock":             "",
		"admin = unix:/my dir/a.sock":              "",
		"admin-hosts = a.example.com 9090":         "",
		"backend = memcached:///my dir/a.sock,b:1": "",
		"backend = pebble:///backup 12:30":         "",
	} {
		s, err := resolve(t, []string{"--config", file(t, line)})
		warned := strings.Join(s.Warnings, "\n")
		if err != nil || !strings.Contains(warned, warning) || (warned == "") != (warning == "") {
			t.Errorf("%s: %v, warnings %q", line, err, warned)
		}
	}
}

func TestDoubtfulValuesNameTheCause(t *testing.T) {
	t.Chdir(t.TempDir())
	for line, want := range map[string]string{
		"data-dir = $HOME/attune":                         "variable",
		`data-dir = "${STATE}/attune"`:                    "variable",
		"backend = pebble:///$HOME/a":                     "variable",
		"keyspace-backends = d=pebble:///~/a":             "in the middle",
		"data-dir = ~no-such-user/a":                      "unknown user",
		"data-dir = data# ssd":                            "comment",
		"data-dir = data;":                                "stray",
		`data-dir = "data`:                                "stray",
		"join = 127.0.0.1 7946":                           "7946 is a port",
		"join = a 7946, b 7946":                           "7946 is a port",
		"admin = unix:/a.sock 127.0.0.1:9090":             "want one address",
		"backend = memcached:///a.sock b:1":               "commas between the servers",
		"backend = memcached://a:1,/a.sock /b.sock":       "commas between the servers",
		"warm-from = memcached:///a.sock b:1?hash=ketama": "commas between the servers",
		"join = a:1 ; b:2":                                "commas",
		"keyspaces = a ttl=1m ; b ttl=2m":                 "commas",
		"keyspaces = a: shards=1024":                      "keyspaces: want at most 1024 shards",
		"zone = a\x1b[2Jb":                                "control character",
		"zone = a\rSTAT b\n":                              "control character",
		"zone = a\u202eb":                                 "control characters",
		"name = a\u200bb":                                 "want 1 to 64 characters",
		"auth-file = a\x07":                               "control character",
		"backend valkey://u:s3cret@h:1?db=1":              `have "backend valkey://..."`,
		"unix-socket-mode = rw":                           "octal",
		"tls-min-version = 1.1":                           "1.2 or 1.3",
	} {
		path := file(t, line)
		if _, err := resolve(t, []string{"--config", path}); err == nil || !strings.HasPrefix(err.Error(), path+":1: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want its line and %q", line, err, want)
		}
	}
}

// Earlier releases created directories with these names.
func TestDirectoriesWithMistakesInTheirNamesStillOpen(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, c := range []struct{ key, scheme, path string }{
		{"data-dir", "", "data  # on the ssd"},
		{"data-dir", "", `"data" ; on /dev/sda`},
		{"data-dir", "", "~/attune"},
		{"data-dir", "", "~/attune # home"},
		{"data-dir", "", "$HOME/attune"},
		{"backend", "pebble://", dir + "/values # on the ssd"},
	} {
		if err := os.MkdirAll(filepath.Join(c.path, "state"), 0o700); err != nil {
			t.Fatal(err)
		}
		s, err := resolve(t, []string{"--config", file(t, c.key+" = "+c.scheme+c.path)})
		if err != nil || s.values[c.key] != c.scheme+c.path {
			t.Errorf("%s: %q, %v", c.path, s.values[c.key], err)
		}
		if len(s.Warnings) != 1 && c.path[0] != '$' {
			t.Errorf("%s: warnings %q", c.path, s.Warnings)
		}
	}
}

func FuzzCutComment(f *testing.F) {
	f.Add(` "a # b" ‘c’ #1 ; d`)
	f.Fuzz(func(t *testing.T, text string) {
		value, comment := cutComment(text)
		if value+comment != text || (comment != "" && !commentMark.MatchString(comment)) {
			t.Errorf("%q is cut into %q and %q", text, value, comment)
		}
	})
}

// A URL may be mistyped, or be in the line of another setting.
func TestNoErrorRepeatsAPassword(t *testing.T) {
	for _, st := range allSettings {
		for _, url := range []string{"htp://u:secret@h", "http:/u:secret@h", "u:secret@h:4318", "http://u:secret@h:x", "http://u:secret%@h"} {
			if _, err := resolve(t, []string{"--expect=3", "--" + st.key + "=" + url}); st.value != "false" && strings.Contains(fmt.Sprint(err), "secret") {
				t.Error(err)
			}
		}
	}
}
