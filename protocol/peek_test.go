package protocol_test

import (
	"testing"

	"github.com/attunekv/attune/protocol"
)

func TestFirstKey(t *testing.T) {
	for sent, want := range map[string]string{
		"get key\r\n":                   "key",
		"get key other\r\nget more\r\n": "key",
		"set key 0 0 5\r\nvalue\r\n":    "key",
		"set key 0 0 500\r\nval":        "key",
		"mg key v\r\n":                  "key",
		"get ke":                        "",
		"version\r\nget key\r\n":        "",
		"":                              "",
		"\x80\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00key":          "key",
		"\x80\x01\x00\x03\x08\x00\x00\x00\x00\x00\x00\x0c\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00flagtimekeyv": "key",
		"\x80\x0a\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00":             "",
		"\x80\x00\xff\xff\xff\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00key":          "",
	} {
		if got := protocol.FirstKey([]byte(sent)); string(got) != want {
			t.Errorf("%q: %q, want %q", sent, got, want)
		}
	}
}
