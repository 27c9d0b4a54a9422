package shell

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

func TestValueOnTheNextLine(t *testing.T) {
	server := attunetest.StartMemcached(t, "-m", "16", "-t", "1").Addr
	for script, want := range map[string]result{
		"set a 7 0 2\r\nhi\r\nget a a\r\n":                {ExitOK, "STORED\n" + strings.Repeat("VALUE a 7 2\nhi\n", 2), ""},
		"set b 0 0 0\n\nappend b 0 0 7\n@ \"#\\n \nget b": {ExitOK, "STORED\nSTORED\n@ \"#\\n \n", ""},
		"set c 0 -1 1\n-\nget c":                          {ExitNo, "STORED\n", "line 3: NOT_FOUND c\n"},
		"set d 1\ncas d 0 0 1 987654\n2\nadd d 0 0 1\n3":  {ExitNo, "STORED\n", "line 3: EXISTS\nline 5: NOT_STORED\n"},
		"set e 0 --ttl 600\nget e":                        {ExitOK, "STORED\n0\n", ""},
		"set f 0 0 2\nflush_all":                          {ExitUsage, "", "line 2: the value has 9 bytes, but the line before it says 2\n"},
		"set g 0 0 2":                                     {ExitUsage, "", "line 1: a value of 2 bytes must follow on the next line\n"},
	} {
		if got := run(t, server, script, false); got != want {
			t.Errorf("%q: %+v, want %+v", script, got, want)
		}
	}
	story(t, server, []step{{"set|k|0|0|2", ExitUsage, "", "usage: set KEY VALUE"}})
}
